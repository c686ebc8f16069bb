muster:
  address: 192.168.3.50
