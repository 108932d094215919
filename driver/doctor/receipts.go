package doctor

import "github.com/joulecloud/joule/driver/hostapi"

// checkReceipts reports the leases that hostd didn't find paid in the cluster's signed log.
func (e *examination) checkReceipts(info *hostapi.HostInfo) {
	for _, fault := range info.ReceiptFaults {
		e.warn("receipts", "keep the directory receipts in data_dir as evidence, and ask the cluster's operator", "%s", fault)
	}
}
