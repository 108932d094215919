package client

import "github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"

// DialReceipts is Dial for the service that hands out receipts.
func DialReceipts(addr, caFile string, opts ...Option) (joulev1connect.ReceiptServiceClient, error) {
	hc, with, err := connection(addr, caFile, opts, Patience())
	if err != nil {
		return nil, err
	}
	return joulev1connect.NewReceiptServiceClient(hc, addr, with), nil
}
