"""Operations on the cluster, its members and its workers."""
