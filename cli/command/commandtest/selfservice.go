package commandtest

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// TestReceiver implements the API. Every receiver takes the message.
func (s *Server) TestReceiver(ctx context.Context, req *joulev1.TestReceiverRequest) (*joulev1.TestReceiverResponse, error) {
	defer s.mu.Unlock()
	return &joulev1.TestReceiverResponse{}, s.enter(ctx, "TestReceiver", req)
}

// ListReceivers implements the API.
func (s *Server) ListReceivers(ctx context.Context, req *joulev1.ListReceiversRequest) (*joulev1.ListReceiversResponse, error) {
	defer s.mu.Unlock()
	receivers := []*joulev1.Receiver{{Id: 1, Supplier: "home-lab", Channel: "mail", Address: "ann@example.com", Waiting: 2}}
	return &joulev1.ListReceiversResponse{Receivers: receivers}, s.enter(ctx, "ListReceivers", req)
}

// SuggestOffers implements the API.
func (s *Server) SuggestOffers(ctx context.Context, req *joulev1.SuggestOffersRequest) (*joulev1.SuggestOffersResponse, error) {
	defer s.mu.Unlock()
	host := &joulev1.HostSummary{Name: "dc-1", Similar: "14 other datacenter hosts with NVIDIA H100",
		Comparisons: []*joulev1.PriceComparison{{Dimension: "gpu", GpuModel: "NVIDIA H100", Own: 25e8, Lowest: 15e8, Median: 18e8, Highest: 29e8}}}
	suggestions := []*joulev1.OfferSuggestion{{Host: host, InUsePpm: 120_000, SimilarInUsePpm: new(uint32(640_000))}}
	return &joulev1.SuggestOffersResponse{Suggestions: suggestions}, s.enter(ctx, "SuggestOffers", req)
}

// SuspendSupplier implements the API.
func (s *Server) SuspendSupplier(ctx context.Context, req *joulev1.SuspendSupplierRequest) (*joulev1.SuspendSupplierResponse, error) {
	defer s.mu.Unlock()
	return &joulev1.SuspendSupplierResponse{DrainedHosts: []string{"crowd-1"}}, s.enter(ctx, "SuspendSupplier", req)
}
