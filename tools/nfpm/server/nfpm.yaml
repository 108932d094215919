# The Debian package of a settlement server. VERSION, ARCH and BIN come from make deb.
name: joule-server
arch: ${ARCH}
version: ${VERSION}
section: admin
priority: optional
maintainer: The Joule Authors
description: |
  settlement server of a Joule cloud
  The joule command, and a service that keeps the ledger and serves the API
  and the dashboard. Further services, off by default, run a gateway
  and the cashier.
license: Apache-2.0
depends:
  - passwd
# They have /usr/bin/joule, and strangers' tasks shouldn't run beside the ledger.
conflicts:
  - joule
  - joule-host
recommends:
  - ca-certificates
  - chrony
contents:
  - src: ${BIN}/joule
    dst: /usr/bin/joule
    expand: true
    file_info: {mode: 0755}
  - src: tools/nfpm/server/server.hcl
    dst: /etc/joule/server.hcl
    type: config|noreplace
    file_info: {mode: 0644}
  - src: tools/nfpm/server/joule-server.service
    dst: /usr/lib/systemd/system/joule-server.service
    file_info: {mode: 0644}
  - src: tools/nfpm/server/joule-cashier.service
    dst: /usr/lib/systemd/system/joule-cashier.service
    file_info: {mode: 0644}
  - src: tools/nfpm/server/joule-nomad.service
    dst: /usr/lib/systemd/system/joule-nomad.service
    file_info: {mode: 0644}
  - src: tools/nfpm/server/joule-gateway.service
    dst: /usr/lib/systemd/system/joule-gateway.service
    file_info: {mode: 0644}
  - src: tools/nfpm/files/copyright
    dst: /usr/share/doc/joule-server/copyright
    file_info: {mode: 0644}
  - src: LICENSE
    dst: /usr/share/doc/joule-server/LICENSE
    file_info: {mode: 0644}
scripts:
  postinstall: tools/nfpm/server/postinst
  preremove: tools/nfpm/server/prerm
  postremove: tools/nfpm/server/postrm
