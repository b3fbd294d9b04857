# Expected results of `weft stack deploy -c NAME.yaml st` for the files of this folder.
#
#   files       Compose files, if the name of the case is not the name of the file
#   privileged  true to allow host options in the cluster
#   errors      start of each error line; the command must fail and create nothing
#   warnings    start of each warning; the command must print no other warning
#   stored      exact values in the stored objects, by path; null for an absent or empty value

# Encodings, line ends and damage from copying
plain: &plain
  stored: {container.Image: "example/shop:2", container.Args: [listen]}
version: *plain
mac-line-ends: *plain
utf16: *plain
utf16-without-mark: *plain
utf16-big-endian:
  stored: {container.Env: [CITY=Zürich]}
mixed-line-ends:
  warnings: ["mixed-line-ends.yaml:5: services.shop.build is not honoured"]
utf32:
  errors: ["utf32.yaml:1: expected text in UTF-8 or UTF-16"]
latin1:
  errors: ["latin1.yaml:5: expected text in UTF-8 or UTF-16"]
markdown-fence:
  errors: ["markdown-fence.yaml:1: this line is a Markdown fence"]
markdown-closing-fence:
  errors: ["markdown-closing-fence.yaml:5: this line is a Markdown fence"]
fence-in-content:
  stored: {config.Data: YGBgc2gKZWNob8KgaGVsbG8KYGBgCg==}
no-break-space:
  errors: ["no-break-space.yaml:3: this line has a no-break space (U+00A0)"]
no-break-indentation:
  errors:
    - "no-break-indentation.yaml:4: this line has a no-break space (U+00A0)"
    - "no-break-indentation.yaml:4: \u00a0\u00a0\u00a0\u00a0command is not a key of the top level"
tab-indentation:
  errors: ["tab-indentation.yaml:4: this line is indented with a tab"]
no-break-space-in-value:
  warnings: ["no-break-space-in-value.yaml:5: this line has a no-break space (U+00A0)"]
  stored: {container.Env: ["PLAIN=5\u00a0kg", "QUOTED=5\u00a0kg"]}
typographic-quotes:
  errors:
    - "typographic-quotes.yaml:5: this line has a typographic quote (U+201C)"
    - "typographic-quotes.yaml:5: services.shop.ports[0]: "
zero-width-space:
  errors:
    - "zero-width-space.yaml:4: this line has an invisible character (U+200B)"
    - "zero-width-space.yaml:4: services.shop.comm"

# Extreme files
nested-blocks:
  errors: ["nested-blocks.yaml:5: expected no more than 100 levels of nesting"]
nested-brackets:
  errors: ["nested-brackets.yaml:4: expected no more than 100 levels of nesting"]
nested-braces:
  errors: ["nested-braces.yaml:4: expected no more than 100 levels of nesting"]
port-all:
  errors: ['port-all.yaml:5: services.shop.ports[0]: "1-65535:1-65535" has 65535 ports: expected 1000']
port-long-range:
  errors: ["port-long-range.yaml:4: services.shop.ports has 65535 ports: expected 1000"]
port-many-ranges:
  errors: ["port-many-ranges.yaml:6: services.shop.ports[1]: brings the list to 1200 ports"]

# Env files and variables
env-file-dollar:
  warnings:
    - 'env-file-dollar.env:1: the value of PASSWORD has a "$" that names no set variable'
    - 'env-file-dollar.env:2: the value of DIGEST has a "$" that names no set variable'
  stored: {container.Env: [DIGEST=$2b$10$saltedhash, PASSWORD=t0p$ecret!9]}
env-file-braces:
  warnings:
    - 'env-file-braces.env:2: the value of UNSET has a "$"'
    - 'env-file-braces.env:3: the value of OPEN has a "$"'
  stored: {container.Env: ["OPEN=c${d", "UNSET=a${nothing}b"]}
env-file-references:
  stored: {container.Env: [DOUBLED=a$b, HOST=db, SINGLE=a$b, "URL=//db:5432"]}
env-file-mac-line-ends:
  stored: {container.Env: [A=1, B=2]}
env-file-utf16:
  stored: {container.Env: [A=1, B=ü]}
env-file-raw:
  stored: {container.Env: ['A="x$y" # z']}
env-file-fence:
  errors: ["env-file-fence.env:1: this line is a Markdown fence"]
env-file-no-break-space:
  warnings: ["env-file-no-break-space.env:1: the value of A has a no-break space (U+00A0)"]
env-file-bad-name:
  errors: ['env-file-bad-name.env:2: unexpected "@" in the name of a variable: "B@"']
dotenv:
  files: [dotenv/compose.yaml]
  warnings:
    - "dotenv/.env:2: the variable SUFFIX is not set: it is empty"
    - 'dotenv/.env:3: the value of PASSWORD has a "$"'
  stored: {container.Image: "example/shop:2", container.Env: [PASSWORD=t0p$ecret]}
bare-variable:
  warnings: ["bare-variable.yaml:4: services.shop.environment.HTTP_PROXY has no value here"]
  stored: {container.Env: [A=1, HTTP_PROXY]}
bare-variable-process:
  warnings: ["bare-variable-process.yaml:5: services.shop.environment.HTTP_PROXY has no value here"]
  stored: {container.Env: [A=1]}

# Bind mounts
bind-missing-directory:
  stored: {container.Mounts: [{Type: bind, Source: /srv/shop, Target: /var/lib/shop}]}
bind-create-host-path:
  stored: {container.Mounts.0.BindOptions.CreateMountpoint: true}
bind-options:
  warnings: ['bind-options.yaml:5: services.shop.volumes[0]: the mount option "cached" is ignored']
  stored:
    container.Mounts:
      - {Type: bind, Source: /srv/a/, Target: /a/, ReadOnly: true}
      - {Type: bind, Source: /home/user/site, Target: /site, BindOptions: {Propagation: rslave}}

# Errors that must precede the first change
half-made:
  errors: ['half-made.yaml:6: services.cart.image: "example/cart:" is not a valid image reference']
image-unset-tag:
  errors:
    - "image-unset-tag.yaml:3: services.shop.image: the variable TAG is not set"
    - 'image-unset-tag.yaml:3: services.shop.image: "example/shop:" is not a valid image reference'
image-upper-case:
  errors: ['image-upper-case.yaml:3: services.shop.image: "example/Shop" is not a valid image']
late-memory:
  errors: ["late-memory.yaml:10: services.cart.deploy.resources.limits.memory: "]
late-signal:
  errors: ["late-signal.yaml:6: services.cart.stop_signal: "]
late-template:
  errors: ["late-template.yaml:4: services.shop.environment: "]
late-subnet:
  errors: ["late-subnet.yaml:9: networks.edge.ipam.config[0].subnet: "]

# Networks
network-mtu:
  warnings: ["network-mtu.yaml:9: networks.edge.driver_opts.com.docker.network.driver.mtu is not honoured"]
  stored: {network.Name: st_edge}
network-options:
  warnings:
    - "network-options.yaml:8: networks.edge.driver_opts.com.docker.network.bridge.name is not honoured"
    - 'network-options.yaml:9: networks.edge.driver_opts.encrypted is "false", but any value turns'
  stored: {network.Options.encrypted: "true"}
network-weft-option:
  errors: ["network-weft-option.yaml:7: networks.edge.driver_opts: weft.host-rech is not supported"]
network-host:
  stored: {attached: [host], network: null, task.Networks.0.Aliases: null}
network-bridge:
  warnings: ["network-bridge.yaml:4: services.shop.networks.edge.aliases is not honoured"]
  stored: {attached: [bridge], network: null, task.Networks.0.Aliases: null}

# Settings that Swarm accepts or ignores
spread-node-id:
  warnings: ["spread-node-id.yaml:7: services.shop.deploy.placement.preferences[0].spread is not honoured"]
  stored: {task.Placement.Preferences: [{Spread: {SpreadDescriptor: node.id}}]}
spread-mixed:
  warnings: ["spread-mixed.yaml:8: services.shop.deploy.placement.preferences[1].spread is not honoured"]
depends-on-elsewhere:
  warnings:
    - "depends-on-elsewhere.yaml:4: services.shop.depends_on.database: there is no such service"
    - "depends-on-elsewhere.yaml:4: services.shop.depends_on is not honoured"
extra-hosts-odd:
  warnings: ['extra-hosts-odd.yaml:6: services.shop.extra_hosts[1]: "forgotten" is ignored']
  stored: {container.Hosts: [192.0.2.7 scanner]}
extra-hosts-forms:
  warnings: ['extra-hosts-forms.yaml:7: services.shop.extra_hosts[2]: "d:" is ignored']
  stored: {container.Hosts: [192.0.2.7 a b, "2001:db8::1 c"]}
health-test-kind:
  warnings: ["health-test-kind.yaml:5: services.shop.healthcheck.test is ignored, and no check runs"]
  stored: {container.Healthcheck.Test: [NONE]}
rollback-of-rollback:
  warnings: ["rollback-of-rollback.yaml:5: services.shop.deploy.rollback_config.failure_action is not"]
  stored: {service.RollbackConfig.FailureAction: pause}
unused-external:
  warnings: ["unused-external.yaml:5: secrets.token.file is not honoured"]

# Templates and drivers
template-function:
  stored: {container.Env: ['ROLE={{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}']}
config-template:
  stored: {config.Templating.Name: golang}
secret-template:
  stored: {secret.Templating.Name: golang}
secret-driver:
  errors: ['secret-driver.yaml:7: secrets.token.driver: secret drivers such as "vault" are not supported']

# Published ports
port-override:
  files: [port-base.yaml, port-override.yaml]
  errors:
    - >-
      port-override.yaml:3: services.shop.ports[1]: 443/tcp is published at port-base.yaml:4 as well:
      expected each port once, or "ports: !override"
port-replace:
  files: [port-base.yaml, port-replace.yaml]
  stored:
    service.EndpointSpec.Ports: [{Protocol: tcp, TargetPort: 8443, PublishedPort: 443, PublishMode: ingress}]
port-two-services:
  errors: ["port-two-services.yaml:7: services.cart.ports[0]: 443/tcp is published by the service shop as well, at port-two-services.yaml:4"]
port-spellings:
  stored:
    service.EndpointSpec.Ports.0: {Protocol: udp, TargetPort: 53, PublishedPort: 53, PublishMode: host}
    service.EndpointSpec.Ports.1.TargetPort: 80
port-sctp:
  errors: ['port-sctp.yaml:4: services.shop.ports[0].protocol: expected tcp, udp, not "sctp"']

# Host options
host-options:
  privileged: true
  stored:
    container.Labels:
      com.docker.stack.namespace: st
      weft.privileged: "true"
      weft.devices: /dev/ttyUSB0:/dev/meter:rw,/dev/fuse
      weft.gpus: all
      weft.shm-size: 256m
      weft.security-opt: no-new-privileges=true
      weft.network-mode: host
    container.Ulimits: [{Name: nofile, Soft: 4096, Hard: 4096}]
    network: null
host-options-not-allowed:
  files: [host-options.yaml]
  warnings:
    - "host-options.yaml:4: services.shop.privileged is not honoured: the cluster does not allow it, expected weft update --privileged-services on"
    - "host-options.yaml:5: services.shop.devices is not honoured: the cluster"
    - "host-options.yaml:8: services.shop.gpus is not honoured: the cluster"
    - "host-options.yaml:10: services.shop.security_opt is not honoured: the cluster"
    - "host-options.yaml:11: services.shop.network_mode is not honoured: the cluster"
  stored:
    container.Labels: {com.docker.stack.namespace: st, weft.shm-size: 256m}
    container.Ulimits: [{Name: nofile, Soft: 4096, Hard: 4096}]
    attached: [st_default]
host-gpus:
  privileged: true
  stored:
    container.Labels:
      com.docker.stack.namespace: st
      weft.gpus: '"device=0,1",driver=nvidia,capabilities=compute,options=a=b'
host-seccomp:
  privileged: true
  stored:
    container.Labels:
      com.docker.stack.namespace: st
      weft.security-opt: 'seccomp={"defaultAction":"SCMP_ACT_ALLOW","comment":"two words","value":18446744073709551615}'
host-invalid:
  privileged: true
  errors:
    - "host-invalid.yaml:6: services.shop.devices[1]: expected /dev/NAME"
    - 'host-invalid.yaml:7: services.shop.shm_size: "large" is not a size'
    - "host-invalid.yaml:8: services.shop.security_opt[0]: expected NAME=VALUE"
host-mode-ports:
  privileged: true
  warnings: ["host-mode-ports.yaml:5: services.shop.ports is not honoured"]
  stored: {service.EndpointSpec.Ports: null}
host-mode-networks:
  privileged: true
  errors: ["host-mode-networks.yaml:5: services.shop.networks: contradicts network_mode: host"]
host-mode-bridge:
  privileged: true
  warnings: ["host-mode-bridge.yaml:4: services.shop.network_mode is not honoured"]
  stored: {attached: [st_default]}
host-process:
  privileged: true
  warnings: ["host-process.yaml:5: services.shop.privileged is not honoured: it is for containers"]
gpu-reservation:
  stored:
    task.Resources.Reservations.GenericResources: [{DiscreteResourceSpec: {Kind: gpu, Value: 2}}]
