"""What the entries of cron and anacron really do: when they last started, and which do nothing."""
