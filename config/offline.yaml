# A configuration for a site without internet access, which lists every download with its checksum. On a connected
# computer, `muster bundle make offline.yaml` packs the downloads into one file. At the site, run `muster bundle load`
# on one machine, which shares the files with the others. See docs/restricted-networks.md.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  distribution:
    version: v1.33.10+k3s1
    download:
      # These checksums are placeholders. Copy the real values from the release's sha256sum-amd64.txt.
      amd64:
        url: https://github.com/k3s-io/k3s/releases/download/v1.33.10%2Bk3s1/k3s
        checksum: 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
    images:
      # The system images of k3s.
      - url: https://github.com/k3s-io/k3s/releases/download/v1.33.10%2Bk3s1/k3s-airgap-images-amd64.tar.zst
        checksum: fd61a03af4f77d870fc21e05e7e80678095c92d808cfb3b5c279ee04c74aca13
      # Your own images, from `docker save`. Put the archive next to this file before you make the bundle.
      - name: shop.tar
        checksum: 60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11c752
