#cloud-config
# cloud-init user data for an image that includes the muster package. Use the same file for all machines. For an image
# without the package, see `muster user-data`. For Kairos, use kairos/cloud-config.yaml.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
users:
  - name: admin
    groups: [sudo]
    ssh_authorized_keys: ["ssh-ed25519 AAAA… admin"]
write_files:
  - path: /etc/muster/muster.yaml
    permissions: "0600"
    content: |
      muster:
        token: muster1…
# With this command, an error in the configuration also fails `cloud-init status`.
runcmd:
  - systemctl enable --now muster
