# The configuration of every machine of compose.yaml. laptop.sh adds the token and the operator's public key.
muster:
  token_file: /mnt/token/token
  remote: {}
  distribution:
    # Before you add --disable-network-policy, run `modprobe br_netfilter` on the Docker host. Without that module, a pod
    # cannot reach a Service (including DNS) whose pod is on the same machine. Docker 27.3 and later do not load the
    # module, and these containers cannot. The kernel loads it automatically for the rules of k3s' network policies.
    args:
      - --disable=metrics-server
      - &dns --resolv-conf=/run/pods-resolv.conf
      # Older versions of WSL 2 have cgroup v1.
      - &cgroups --kubelet-arg=fail-cgroupv1=false
    agent:
      args: [*dns, *cgroups]
