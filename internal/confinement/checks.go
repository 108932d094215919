package confinement

// A Nomad client would send a job's HTTP check from the host's network, and follow its redirects anywhere. So:
//
//  1. Admission stores the check as a TCP check with CheckHeader, which is harmless wherever the next steps are missing.
//  2. The link turns it into a POST to hostd, for CheckPrefix + "ALLOCATION/SCHEME/HOST_IP:HOST_PORT?PATH".
//     A port that isn't published has the address 0.0.0.0. CheckHeader then has the job's method.
//  3. hostd sends the request within the allocation's network, and answers with the verdict alone.
const (
	CheckHeader     = "Joule-Check"
	CheckHostHeader = "Joule-Check-Host" // the job's Host header, which may still have variables
	CheckPrefix     = "/check/"
)
