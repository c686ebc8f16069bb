# Upgrades the operating system of all machines in sequence, like `muster upgrade`, but through kubectl or GitOps. This
# requires a k3s or k0s cluster.
#
#     kubectl apply -f rollout.yaml
#     kubectl get rollouts.cluster.muster --watch
#     kubectl wait rollouts.cluster.muster/os --for=condition=Ready --timeout=2h
#     kubectl explain rollouts.cluster.muster.spec
#
# muster installs the CRD automatically. The resource is cluster-scoped, and by default only administrators can create
# it. Anyone with that permission can reboot all machines and choose the image that they boot.
apiVersion: cluster.muster/v1alpha1
kind: Rollout
metadata:
  name: os
spec:
  # Changing this list starts a new rollout. An entry can also be a container image
  # (docker://registry.example.org/shop/os:v2) or a reference for the system's own upgrade tool (ref:dup).
  images:
    - https://files.example.org/os-v2.img@sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
  version: v2
  # The number of machines to upgrade first. Check them, then increment `resume`. Do the same after fixing a failure.
  canary: 1
  resume: 0
  maxUnavailable: 2
  healthDeadline: 10m
  window: 22:30-05:00
  # The other states are Paused, Aborted (upgrade no more machines) and RolledBack (boot the previous system
  # everywhere).
  state: Running
  why: the new kernel
