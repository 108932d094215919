data_dir   = "/var/lib/joule-cashier"
servers    = ["https://10.77.0.1:7433", "https://10.77.0.2:7433"]
ca_file    = "/etc/joule/cashier/joule-ca.pem"
token_file = "/etc/joule/cashier/token"
interval   = "1s"

bank {
  holder  = "Example Cloud Ltd"
  account = "DE89 3704 0044 0532 0130 00"
  bic     = "COBADEFF"
  outbox  = "/var/spool/joule"
  every   = "1s"
}
