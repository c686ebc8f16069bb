greeting: Welcome to the airport shop.
