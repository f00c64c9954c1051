"""Operations on runs and workflow runs."""
