muster:
  # Replace this with a free address in the site's LAN.
  address: 192.168.3.50
