package nomad

import (
	"net/http"

	"github.com/hashicorp/nomad/api"
)

// API returns the client of Nomad's own library, which sends the server's token.
func (c *Client) API() *api.Client { return c.api }

// Transport reaches Nomad's HTTP API with the server's certificate, and adds no token.
func (c *Client) Transport() http.RoundTripper { return c.bare }
