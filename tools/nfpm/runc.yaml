# What `make deb` adds to nfpm.yaml for the package joule. host/nfpm.yaml has the same for joule-host.
name: joule
description: |
  one cloud from many suppliers' machines, billed exactly
  The joule command, the host's daemon (hostd), the shim that holds each task,
  the task driver plugin for Nomad, and runc.
# Where the package's runc can't run, hostd uses the one on PATH.
recommends:
  - libseccomp2
  - chrony
  - containernetworking-plugins
suggests:
  - nomad
  - crun
  - runc # see host/nfpm.yaml
contents:
  - src: build/release/runc
    dst: /usr/lib/joule/runc
    file_info: {mode: 0755}
  - src: tools/nfpm/files/runc.txt
    dst: /usr/share/doc/joule/copyright.runc
    file_info: {mode: 0644}
