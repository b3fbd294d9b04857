services:
  shop:
    image: example/shop:2
    environment:
      PLAIN: 5 kg
      QUOTED: "5 kg"
