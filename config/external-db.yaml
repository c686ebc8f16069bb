# Runs k3s with an external datastore. The URL contains a password, so give this file mode 0600, or put the URL into a
# separate file and set external_db_file.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  distribution:
    external_db: postgres://k3s:an-example@db.shop-12.example/k3s
