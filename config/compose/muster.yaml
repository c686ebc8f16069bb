# The configuration of every machine of compose.yaml. laptop.sh adds the token and the operator's public key.
muster:
  token_file: /mnt/token/token
  remote: {}
  distribution:
    args:
      - --disable=metrics-server
      - &dns --resolv-conf=/run/pods-resolv.conf
      # Older versions of WSL 2 have cgroup v1.
      - &cgroups --kubelet-arg=fail-cgroupv1=false
    agent:
      args: [*dns, *cgroups]
