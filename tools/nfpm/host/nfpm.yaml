# What the package joule-host adds to ../nfpm.yaml. It is one file, because apt finds no dependency beside a local one.
name: joule-host
description: |
  earn with this machine in a Joule cloud
  All of the package joule, with runc, and Nomad 1.6.2 for machines without one.
  "joule join" sets it up.
depends:
  - libc6 (>= 2.34)
  - systemd
  - libseccomp2 (>= 2.5)
  - containernetworking-plugins
  - iptables
  - iproute2
  - ca-certificates
recommends:
  - chrony | time-daemon
# Up to 0.7, this package depended on runc. Tasks that started then still need it, and apt autoremove keeps what is suggested.
suggests:
  - runc
contents:
  - src: build/release/runc
    dst: /usr/lib/joule/runc
    file_info: {mode: 0755}
  - src: tools/nfpm/files/runc.txt
    dst: /usr/share/doc/joule-host/copyright.runc
    file_info: {mode: 0644}
  - src: build/release/nomad
    dst: /usr/lib/joule/nomad
    file_info: {mode: 0755}
  - src: tools/nfpm/host/nomad.txt
    dst: /usr/share/doc/joule-host/copyright
    file_info: {mode: 0644}
