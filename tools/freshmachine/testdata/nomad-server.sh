# Starts a Nomad server with TLS and ACLs on 10.77.0.1, and leaves the settlement servers' token in nomad.token.
mkdir /srv/nomad && cd /srv/nomad
nomad tls ca create
nomad tls cert create -server -additional-ipaddress 10.77.0.1
nomad tls cert create -client
chown joule-server global-client-nomad-key.pem
cat >server.hcl <<END
data_dir             = "/srv/nomad/data"
disable_update_check = true
acl { enabled = true }
server {
  enabled          = true
  bootstrap_expect = 1
}
tls {
  http                   = true
  rpc                    = true
  verify_server_hostname = true
  ca_file                = "/srv/nomad/nomad-agent-ca.pem"
  cert_file              = "/srv/nomad/global-server-nomad.pem"
  key_file               = "/srv/nomad/global-server-nomad-key.pem"
}
END
systemd-run --unit nomad /usr/local/bin/nomad agent -config /srv/nomad/server.hcl

cd
echo 'export NOMAD_ADDR=https://10.77.0.1:4646 NOMAD_CACERT=/srv/nomad/nomad-agent-ca.pem' >>.profile && . ./.profile
until token=$(nomad acl bootstrap -t '{{.SecretID}}'); do sleep 1; done
echo "export NOMAD_TOKEN=$token" >>.profile && . ./.profile
nomad acl policy apply settlement - <<END
node { policy = "write" }
agent { policy = "read" }
namespace "*" { capabilities = ["read-job", "list-jobs", "read-logs", "scale-job"] }
namespace "joule-test" { capabilities = ["read-job", "list-jobs", "submit-job"] }
END
nomad acl token create -policy settlement -t '{{.SecretID}}' >nomad.token

cat >>/etc/joule/server.hcl <<END
nomad_clients {
  ca_file   = "/srv/nomad/nomad-agent-ca.pem"
  cert_file = "/srv/nomad/global-client-nomad.pem"
  key_file  = "/srv/nomad/global-client-nomad-key.pem"
}
END
