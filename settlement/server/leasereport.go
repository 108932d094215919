package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/attest"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
)

// EvidenceStore keeps the encrypted evidence of customers' reports, and knows what their tasks ran.
type EvidenceStore interface {
	PutEvidence(ctx context.Context, namespace, name, sealed string) error
	Evidence(ctx context.Context, namespace, name string) (sealed string, _ error)
	Program(ctx context.Context, allocID, task string) (image string, command []string, _ error)
}

// programBytesMax bounds the image and command that are stored with a report's evidence.
const programBytesMax = 3 << 10

// leaseReports serves customers' reports of leases (rules F7, F8).
type leaseReports struct{ server *Server }

// attestationKey returns the key of gateways' attestations, or nil if the cluster has no secrets key.
func (c *Config) attestationKey() attest.Key {
	if c.SecretsKey == nil {
		return nil
	}
	return c.SecretsKey.Derive("joule attestations v1")
}

func (r leaseReports) checkEnabled() error {
	if r.server.cfg.SecretsKey == nil || r.server.cfg.Evidence == nil {
		return refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "this cluster keeps no evidence of reports: its operator must set secrets_key_file in server.hcl")
	}
	return nil
}

// ReportLease implements SettlementServiceHandler.
func (r leaseReports) ReportLease(ctx context.Context, req *joulev1.ReportLeaseRequest) (*joulev1.ReportLeaseResponse, error) {
	if err := r.checkEnabled(); err != nil {
		return nil, err
	}
	evidence, err := r.verify(req)
	if err != nil {
		return nil, err
	}
	cmd := &ledger.ReportLease{Lease: ledger.LeaseID(req.LeaseId), Customer: req.Customer, Why: req.Why}
	cmd.Hash, err = hashOfAnswers(evidence)
	if err != nil {
		return nil, err
	}
	if err := r.store(ctx, cmd, evidence); err != nil {
		return nil, err
	}
	res, err := r.server.submit(ctx, req.Key, cmd)
	if err != nil {
		return nil, err
	}
	fine, err := r.server.fine(ctx, ledger.FineID(res.ID))
	return &joulev1.ReportLeaseResponse{Fine: fine}, err
}

// verify checks each answer of a report against its attestation.
func (r leaseReports) verify(req *joulev1.ReportLeaseRequest) (*joulev1.ReportEvidence, error) {
	answers := req.GetEvidence().GetAnswers()
	if len(answers) > joulev1.EvidenceAnswersMax {
		return nil, invalid("evidence.answers: want at most %d, got %d", joulev1.EvidenceAnswersMax, len(answers))
	}
	if size := proto.Size(req.Evidence); size > joulev1.EvidenceBytesMax {
		return nil, invalid("evidence: want at most %d bytes, got %d: leave out the large bodies, whose hashes are attested", joulev1.EvidenceBytesMax, size)
	}
	key := r.server.cfg.attestationKey()
	evidence := &joulev1.ReportEvidence{}
	for i, answer := range answers {
		checked, err := key.Check(req.LeaseId, answer)
		if err != nil {
			return nil, invalid("evidence.answers[%d].%v", i, err)
		}
		evidence.Answers = append(evidence.Answers, checked)
	}
	return evidence, nil
}

// hashOfAnswers leaves the task's program out, which Nomad may forget before a client repeats its request.
func hashOfAnswers(evidence *joulev1.ReportEvidence) (ledger.Hash, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(&joulev1.ReportEvidence{Answers: evidence.Answers})
	sum := sha256.Sum256(encoded)
	return ledger.Hash(sum[:]), err
}

// evidenceName gives a lease one variable, however often a customer sends a report that isn't recorded.
func evidenceName(lease ledger.LeaseID) string { return fmt.Sprintf("L%d", lease) }

// store saves the evidence before the ledger records its hash. It saves nothing if the ledger would
// refuse the report, or has it already: the ledger then gives the answer.
func (r leaseReports) store(ctx context.Context, cmd *ledger.ReportLease, evidence *joulev1.ReportEvidence) error {
	s := r.server
	var lease ledger.Lease
	var customer ledger.Customer
	var rehearsed ledger.Result
	now := s.node.Now()
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		lease, _ = l.Lease(cmd.Lease)
		customer, _ = l.CustomerByID(lease.Customer)
		rehearsed, _ = l.Fork().Rehearse(now, cmd)
		return nil
	})
	if err != nil || rehearsed.Code != ledger.CodeOK {
		return err
	}
	image, command, err := s.cfg.Evidence.Program(ctx, lease.Alloc, lease.Task)
	if err != nil && !errors.Is(err, nomad.ErrNoAllocation) {
		return fromNomad(err)
	}
	evidence.Image, evidence.Command = shortenProgram(image, command)
	encoded, err := proto.Marshal(evidence)
	if err != nil {
		return err
	}
	name := evidenceName(cmd.Lease)
	sealed := s.cfg.SecretsKey.Seal(customer.Namespace, "report/"+name, secrets.Secret{Value: encoded})
	if err := s.cfg.Evidence.PutEvidence(ctx, customer.Namespace, name, sealed); err != nil {
		return fromNomad(err)
	}
	return nil
}

// shortenProgram ends a long command with "…".
func shortenProgram(image string, command []string) (string, []string) {
	const perWord = 4 // bytes that the encoding adds
	image = fmt.Sprintf("%.255s", image)
	size := len(image)
	for i, word := range command {
		size += len(word) + perWord
		if size > programBytesMax {
			return image, append(command[:i:i], "…")
		}
	}
	return image, command
}

// GetReportEvidence implements SettlementServiceHandler.
func (r leaseReports) GetReportEvidence(ctx context.Context, req *joulev1.GetReportEvidenceRequest) (*joulev1.GetReportEvidenceResponse, error) {
	if err := r.checkEnabled(); err != nil {
		return nil, err
	}
	s := r.server
	var namespace, name string
	var recorded ledger.Hash
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		fine, _ := l.Fine(ledger.FineID(req.FineId))
		if !fine.IsReport() {
			return notFound("report with the number %d", req.FineId)
		}
		customer, _ := l.CustomerByID(fine.Plan.Customer)
		namespace, name, recorded = customer.Namespace, evidenceName(fine.Case.Lease), fine.Case.Evidence[0].Hash
		return nil
	})
	if err != nil {
		return nil, err
	}
	sealed, err := s.cfg.Evidence.Evidence(ctx, namespace, name)
	if err != nil {
		return nil, fromNomad(err)
	}
	secret, err := s.cfg.SecretsKey.Open(namespace, "report/"+name, sealed)
	if err != nil {
		return nil, notFound("evidence of fine %d, which was removed or changed in Nomad,", req.FineId)
	}
	evidence := new(joulev1.ReportEvidence)
	if err := proto.Unmarshal(secret.Value, evidence); err != nil {
		return nil, err
	}
	if hash, err := hashOfAnswers(evidence); err != nil || hash != recorded {
		return nil, notFound("evidence of fine %d, which a simultaneous report of the lease has replaced,", req.FineId)
	}
	return &joulev1.GetReportEvidenceResponse{Evidence: evidence}, nil
}

// partyToFine restricts a request to a supplier's own fines, or to those that a customer's reports opened.
func partyToFine(ctx context.Context, s *Server, req any, subject string) error {
	id := req.(interface{ GetFineId() uint32 }).GetFineId()
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		f, exists := l.Fine(ledger.FineID(id))
		party := ""
		switch {
		case exists && callerOf(ctx).id.Role == access.Supplier:
			party = names{l}.supplier(f.Plan.Supplier)
		case f.IsReport():
			party = names{l}.customer(f.Plan.Customer)
		}
		if party != subject {
			return notFound("fine %d", id)
		}
		return nil
	})
}

// forCaller hides a supplier's stake and record from the customer who reported it.
func forCaller(ctx context.Context, f *joulev1.Fine) *joulev1.Fine {
	if callerOf(ctx).id.Role == access.Customer {
		p := f.Plan
		f.Plan = &joulev1.FinePlan{Supplier: p.Supplier, LeaseId: p.LeaseId, Customer: p.Customer, Reason: p.Reason, Side: p.Side,
			RemedyNj: p.RemedyNj, FinalUnixMs: p.FinalUnixMs}
	}
	return f
}
