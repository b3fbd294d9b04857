services:
  shop:
    image: example/shop:2
    configs: [banner]
  cart:
    image: "example/cart:"
configs:
  banner: {content: welcome}
