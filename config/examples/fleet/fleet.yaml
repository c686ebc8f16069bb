# An example for `muster sites apply`. docs/fleet.md explains each key. Paths are relative to this file.
# The apps need Helm, and kubectl or kustomize, on the computer that runs the command.
waves:
  - {name: pilot, sites: [shop-1], soak: 15m}
  - {name: all, sites: [shop-2, shop-3]}
soak: 5m

settings: settings/common.yaml

# If the machines boot from images, uncomment this key, and enter the URL and the digest of your image.
# image: https://files.example.org/os-v2.img@sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
window: 02:00-05:00

apps:
  hours: {source: apps/hours/base, namespace: shop}
  sign: {source: charts/sign, namespace: shop}

sites:
  shop-3:
    settings: settings/shop-3.yaml
    window: 23:00-01:00
    apps:
      hours: {source: apps/hours/shop-3}
      sign: {values: values/shop-3.yaml}
