# This settlement server's configuration. `joule server init` or `joule server join` completes it.
# After a change: joule server --config /etc/joule/server.hcl --check && systemctl restart joule-server
