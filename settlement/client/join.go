package client

import "github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"

// DialJoin is Dial for the service with which a machine joins and leaves.
func DialJoin(addr, caFile string) (joulev1connect.JoinServiceClient, error) {
	hc, with, err := connection(addr, caFile, nil, Patience())
	if err != nil {
		return nil, err
	}
	return joulev1connect.NewJoinServiceClient(hc, addr, with), nil
}
