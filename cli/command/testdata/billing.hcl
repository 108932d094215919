seller = ["Example Cloud GmbH", "Hauptstraße 1", "10115 Berlin", "VAT ID DE123456789"]

tax {
  name     = "VAT"
  rate     = "19%"
  included = true
}

customer "acme" {
  address = ["Acme GmbH", "Marktplatz 2", "80331 München"]
}

customer "globex" {
  address = ["Globex SARL", "3 rue du Port", "75001 Paris", "VAT ID FR12345678901"]
  tax {
    name = "VAT"
    rate = "0%"
    note = "Reverse charge: the recipient owes the tax."
  }
}
