services:
  shop:
    image: example/shop:2
  cart:
    image: example/cart:2
    stop_signal: SIGNOPE
