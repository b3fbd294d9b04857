services:
  shop:
    image: example/shop:2
    comm​and: listen
