# The cluster settings of all sites, as for `muster config apply`. The file needs no token.
muster:
  replace_after: 30m
  distribution:
    version: v1.36.6+k3s1
