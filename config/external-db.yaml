# Runs k3s with an external datastore. The URL contains a password, so give this file mode 0600, or put the URL into a
# separate file and set external_db_file.
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
  distribution:
    external_db: postgres://k3s:an-example@db.shop-12.example/k3s
