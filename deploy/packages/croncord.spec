# The tree is staged by build.py; nothing is compiled here.
%global __os_install_post %{nil}
%global _build_id_links none
%global __brp_python_bytecompile %{nil}
%global __requires_exclude_from ^/usr/lib/croncord/
%global __provides_exclude_from ^/usr/lib/croncord/
# Prints the library directories of a package for another Python, such as the el9 packages for 3.11.
%global other_libraries find /usr/lib/croncord/lib -mindepth 1 -maxdepth 1 ! -name python%{wanted_python}
# Scripts keep running, and the new release adopts them.
%global restart systemctl try-restart croncord.service || echo "croncord: the service failed to restart; run 'croncord doctor' to find the cause"

Name:           croncord
Version:        %{wanted_version}
Release:        1%{wanted_dist}
Summary:        Distributed, highly available cron scheduler
License:        Apache-2.0
AutoReqProv:    no
Requires:       python%{wanted_python}, shadow-utils
Suggests:       curl, git-core, openssh-clients

%description
CronCord runs scheduled jobs on a cluster of Linux hosts, with automatic
failover and no external database or broker. It records the results and logs
of runs. It includes a web UI, an HTTP API and a CLI.

%install
cp -a %{staged}/. %{buildroot}/

%post
/usr/lib/croncord/set-up
if [ $1 -eq 1 ] && [ -e /etc/croncord/croncord.toml.rpmsave ]; then
  echo "croncord: the service is not started yet. To restore the configuration of the earlier installation, run as root:"
  echo "  mv /etc/croncord/croncord.toml.rpmsave /etc/croncord/croncord.toml"
  echo "  systemctl enable --now croncord"
elif [ $1 -eq 1 ]; then
  echo "croncord: the service is not started yet. Run one of these commands as root:"
  echo "  croncord cluster init              on the first host of a cluster"
  echo "  croncord join URL --token TOKEN    on each further host; 'croncord cluster join-token' prints it"
  echo "  systemctl enable --now croncord    for a single node that listens on localhost only"
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # rpm is about to delete the running node's modules, and the transaction may end minutes later.
  if [ -n "$(%{other_libraries})" ]; then %{restart}; fi
fi

%preun
if [ $1 -eq 0 ]; then
  /usr/lib/croncord/release-entries pinned /usr/bin/croncord || true
  if [ -d /run/systemd/system ]; then systemctl disable --now croncord.service; fi
  /usr/lib/croncord/removal-notice || true
  echo "croncord: data remains in /var/lib/croncord, and the files of jobs in ~croncord; a modified configuration is saved as /etc/croncord/croncord.toml.rpmsave"
fi

%postun
if [ $1 -eq 0 ]; then
  rm -rf /usr/lib/croncord  # the modules that were compiled after the installation
  if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
fi

%posttrans
if [ -n "$(%{other_libraries})" ]; then
  # The node has already restarted. Only the modules that were compiled after the installation are left.
  %{other_libraries} -exec rm -rf {} +
elif [ -d /run/systemd/system ]; then
  %{restart}
fi

%files
%dir %attr(0750, root, root) %verify(not group) /etc/croncord
%config(noreplace) %attr(0640, root, root) %verify(not group) /etc/croncord/croncord.toml
/usr/bin/croncord
/usr/lib/croncord
/usr/lib/systemd/system/croncord.service
/usr/share/bash-completion/completions/croncord
/usr/share/zsh/site-functions/_croncord
/usr/share/fish/vendor_completions.d/croncord.fish
/usr/share/doc/croncord
/usr/share/man/man1/croncord.1.gz
