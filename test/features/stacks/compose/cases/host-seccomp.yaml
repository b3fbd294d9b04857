services:
  shop:
    image: example/shop:2
    security_opt: [seccomp=host-seccomp.txt]
