package dashboard

import (
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// marketPage is for every role. The API adds a supplier's own hosts.
func marketPage(v *visit) page {
	request := &joulev1.GetMarketRequest{Supplier: v.Supplier, GpuModel: strings.TrimSpace(v.Field("gpu")),
		Cores: number[uint32](v, "cores"), MemoryMib: number[uint32](v, "memory")}
	market, problem := attempt(v, v.api.GetMarket, request)
	if market == nil && problem == "" { // not for this visitor: the call's error becomes the page
		market = call(v, v.api.GetMarket, request)
	}
	return page{template: "market", Title: "Market", Section: "Market", data: data{"Market": market, "Problem": problem}}
}
