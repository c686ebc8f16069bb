# GitHub hosts this runner, but actionlint's built-in list does not have the label yet.
self-hosted-runner:
  labels: [ubuntu-26.04]
