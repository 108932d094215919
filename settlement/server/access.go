package server

import (
	"cmp"
	"context"
	"reflect"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/ledger"
)

// scope checks a request against its caller's subject (a customer's or a
// supplier's name), and fills the subject in where the request leaves it open.
type scope func(ctx context.Context, s *Server, req any, subject string) error

// rule says who may call a procedure. Operators may call every one, and auditors
// those that read.
type rule struct {
	customer scope // nil: not for customers
	supplier scope // nil: not for suppliers
	cashier  scope // nil: not for cashiers
	all      bool  // for every role
	people   bool  // for every role but gateways
	private  bool  // not for auditors, though it only reads
	reads    bool  // changes nothing, and may take a while
	gateway  bool  // for gateways, too
	host     bool  // for hosts, who sign their requests: no token is asked for
	invited  bool  // for whoever has an invitation, which the handler checks
}

const settlementPrefix = "/" + joulev1connect.SettlementServiceName + "/"

// rules has the procedures that others than operators may call, too, and those
// that only read. One that is not here changes something and is for operators
// alone, unless its ledger command names other givers.
var rules = withCommandRules(map[string]rule{
	settlementPrefix + "DrainHost":         {supplier: ownByField("supplier")},
	settlementPrefix + "TopUpLease":        {customer: ownLease(func(r *joulev1.TopUpLeaseRequest) uint64 { return r.LeaseId })},
	settlementPrefix + "RequestWithdrawal": {customer: ownParty(joulev1.Party_PARTY_CUSTOMER), supplier: ownParty(joulev1.Party_PARTY_SUPPLIER)},
	settlementPrefix + "Bond":              {supplier: ownBond, cashier: depositedBond},

	settlementPrefix + "RevokeInvitation": {supplier: ownInvitation},
	settlementPrefix + "ListInvitations":  {reads: true, supplier: own(func(r *joulev1.ListInvitationsRequest) *string { return &r.Supplier })},

	settlementPrefix + "SetPayoutAddress": {customer: ownPayer(joulev1.Party_PARTY_CUSTOMER), supplier: ownPayer(joulev1.Party_PARTY_SUPPLIER)},
	settlementPrefix + "GetPayoutAddress": {reads: true, cashier: anyone, customer: ownPayer(joulev1.Party_PARTY_CUSTOMER), supplier: ownPayer(joulev1.Party_PARTY_SUPPLIER)},
	settlementPrefix + "CancelWithdrawal": {customer: ownWithdrawal(ledger.PartyCustomer), supplier: ownWithdrawal(ledger.PartySupplier)},
	settlementPrefix + "GetSupplierFunds": {reads: true, cashier: anyone, supplier: own(func(r *joulev1.GetSupplierFundsRequest) *string { return &r.Supplier })},
	settlementPrefix + "SuggestOffers":    {reads: true, supplier: own(func(r *joulev1.SuggestOffersRequest) *string { return &r.Supplier })},
	settlementPrefix + "RemoveReceiver":   {customer: ownReceiver(ledger.PartyCustomer), supplier: ownReceiver(ledger.PartySupplier)},
	settlementPrefix + "TestReceiver":     {customer: ownReceiver(ledger.PartyCustomer), supplier: ownReceiver(ledger.PartySupplier)},
	settlementPrefix + "ListReceivers": {reads: true, customer: own(func(r *joulev1.ListReceiversRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.ListReceiversRequest) *string { return &r.Supplier })},

	settlementPrefix + "ReportCashier":       {cashier: anyone},
	settlementPrefix + "ListPayoutAddresses": {reads: true, cashier: anyone},
	settlementPrefix + "GetPaymentLink":      {reads: true, cashier: anyone, customer: own(func(r *joulev1.GetPaymentLinkRequest) *string { return &r.Customer })},

	settlementPrefix + "RotateAccess": {all: true}, // the handler keeps others than operators to their own token
	settlementPrefix + "WhoAmI":       {reads: true, all: true},
	settlementPrefix + "ListAccess":   {reads: true},
	settlementPrefix + "ListOrders":   {reads: true, cashier: ownOrders},
	settlementPrefix + "GetOrder":     {reads: true},
	settlementPrefix + "CheckSlips":   {reads: true},

	settlementPrefix + "CreateSignInLink": {people: true},
	settlementPrefix + "StartWebSession":  {people: true},
	settlementPrefix + "EndWebSessions":   {people: true}, // the handler keeps others than operators to their own
	settlementPrefix + "ListWebSessions":  {reads: true, cashier: ownWebSessions, customer: ownWebSessions, supplier: ownWebSessions},

	settlementPrefix + "ListCustomers": {reads: true, cashier: anyone, customer: own(func(r *joulev1.ListCustomersRequest) *string { return &r.Customer })},
	settlementPrefix + "ListSuppliers": {reads: true, cashier: anyone, supplier: own(func(r *joulev1.ListSuppliersRequest) *string { return &r.Supplier })},
	settlementPrefix + "InspectHosts":  {reads: true, supplier: own(func(r *joulev1.InspectHostsRequest) *string { return &r.Supplier })},
	settlementPrefix + "ListJobs":      {reads: true, customer: own(func(r *joulev1.ListJobsRequest) *string { return &r.Customer })},
	settlementPrefix + "GetJob":        {reads: true, customer: own(func(r *joulev1.GetJobRequest) *string { return &r.Customer })},
	settlementPrefix + "ListEvents":    {reads: true, customer: own(func(r *joulev1.ListEventsRequest) *string { return &r.Customer })},
	settlementPrefix + "GetTaskLog":    {reads: true, private: true, customer: ownLease(func(r *joulev1.GetTaskLogRequest) uint64 { return r.LeaseId })},
	settlementPrefix + "ListAlerts": {reads: true, cashier: anyone, customer: own(func(r *joulev1.ListAlertsRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.ListAlertsRequest) *string { return &r.Supplier })},

	settlementPrefix + "ListAccounts": {reads: true, cashier: anyone, customer: ownAccounts, supplier: ownAccounts},
	settlementPrefix + "GetCapacity":  {reads: true},
	settlementPrefix + "ListGateways": {reads: true},
	settlementPrefix + "GetCustomer":  {reads: true, cashier: anyone, customer: own(func(r *joulev1.GetCustomerRequest) *string { return &r.Customer })},
	settlementPrefix + "ListHosts":    {reads: true, customer: anyone, supplier: own(func(r *joulev1.ListHostsRequest) *string { return &r.Supplier })},
	settlementPrefix + "ListLeases": {reads: true, customer: own(func(r *joulev1.ListLeasesRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.ListLeasesRequest) *string { return &r.Supplier })},
	settlementPrefix + "ExplainLease": {reads: true, customer: ownLease(func(r *joulev1.ExplainLeaseRequest) uint64 { return r.LeaseId }),
		supplier: ownSuppliersLease(func(r *joulev1.ExplainLeaseRequest) uint64 { return r.LeaseId })},
	settlementPrefix + "GetBill":         {reads: true, customer: own(func(r *joulev1.GetBillRequest) *string { return &r.Customer })},
	settlementPrefix + "GetStatement":    {reads: true, cashier: anyone, customer: ownStatement, supplier: ownStatement},
	settlementPrefix + "GetStatus":       {reads: true, cashier: anyone, customer: anyone, supplier: anyone},
	settlementPrefix + "GetPolicy":       {reads: true, cashier: anyone, customer: anyone, supplier: anyone},
	settlementPrefix + "ListRates":       {reads: true, cashier: anyone, customer: anyone, supplier: anyone},
	settlementPrefix + "ListWithdrawals": {reads: true, cashier: anyone, customer: ownWithdrawals, supplier: ownWithdrawals},
	settlementPrefix + "ListCorrections": {reads: true, customer: ownLease(func(r *joulev1.ListCorrectionsRequest) uint64 { return r.LeaseId }),
		supplier: ownSuppliersLease(func(r *joulev1.ListCorrectionsRequest) uint64 { return r.LeaseId })},
	settlementPrefix + "GetBudget":    {reads: true, customer: own(func(r *joulev1.GetBudgetRequest) *string { return &r.Customer })},
	settlementPrefix + "GetSupplier":  {reads: true, cashier: anyone, supplier: own(func(r *joulev1.GetSupplierRequest) *string { return &r.Supplier })},
	settlementPrefix + "SimulateFine": {reads: true},
	settlementPrefix + "GetFine":      {reads: true, customer: partyToFine, supplier: partyToFine},
	settlementPrefix + "ListOffences": {reads: true},
	settlementPrefix + "ListPools":    {reads: true, customer: own(func(r *joulev1.ListPoolsRequest) *string { return &r.Customer })},
	settlementPrefix + "GetPool":      {reads: true, customer: own(func(r *joulev1.GetPoolRequest) *string { return &r.Customer })},
	settlementPrefix + "ListServices": {reads: true, customer: own(func(r *joulev1.ListServicesRequest) *string { return &r.Customer })},
	settlementPrefix + "MoveSlot":     {customer: own(func(r *joulev1.MoveSlotRequest) *string { return &r.Customer })},

	settlementPrefix + "ReportLease":       {customer: ownReport},
	settlementPrefix + "GetReportEvidence": {reads: true, private: true, customer: partyToFine, supplier: partyToFine},
	settlementPrefix + "ListFines": {reads: true, customer: own(func(r *joulev1.ListFinesRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.ListFinesRequest) *string { return &r.Supplier })},

	settlementPrefix + "GetReport": {reads: true, customer: own(func(r *joulev1.GetReportRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.GetReportRequest) *string { return &r.Supplier })},
	settlementPrefix + "ListPayments": {reads: true, cashier: anyone, customer: own(func(r *joulev1.ListPaymentsRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.ListPaymentsRequest) *string { return &r.Supplier })},
	settlementPrefix + "Search":       {reads: true},
	settlementPrefix + "ListInvoices": {reads: true, cashier: anyone, customer: own(func(r *joulev1.ListInvoicesRequest) *string { return &r.Customer })},
	settlementPrefix + "GetInvoice":   {reads: true, cashier: anyone, customer: ownInvoice},

	settlementPrefix + "ReadLog":       {reads: true, private: true, customer: own(func(r *joulev1.ReadLogRequest) *string { return &r.Customer })},
	settlementPrefix + "GetJobMetrics": {reads: true, customer: own(func(r *joulev1.GetJobMetricsRequest) *string { return &r.Customer })},
	settlementPrefix + "CreateApiKey":  {customer: own(func(r *joulev1.CreateApiKeyRequest) *string { return &r.Customer })},
	settlementPrefix + "RevokeApiKey":  {customer: own(func(r *joulev1.RevokeApiKeyRequest) *string { return &r.Customer })},
	settlementPrefix + "ListApiKeys":   {reads: true, customer: own(func(r *joulev1.ListApiKeysRequest) *string { return &r.Customer })},
	settlementPrefix + "SetSecret":     {customer: own(func(r *joulev1.SetSecretRequest) *string { return &r.Customer })},
	settlementPrefix + "RemoveSecret":  {customer: own(func(r *joulev1.RemoveSecretRequest) *string { return &r.Customer })},
	settlementPrefix + "ListSecrets":   {reads: true, customer: own(func(r *joulev1.ListSecretsRequest) *string { return &r.Customer })},
	settlementPrefix + "EstimateJob":   {reads: true, customer: anyone},
	settlementPrefix + "GetMarket":     {reads: true, cashier: ofNoSupplier, customer: ofNoSupplier, supplier: own(func(r *joulev1.GetMarketRequest) *string { return &r.Supplier })},
	jobMetricsPath:                     {reads: true},

	joulev1connect.TaskServiceReportTasksProcedure:        {host: true},
	joulev1connect.TaskServiceFetchSecretsProcedure:       {host: true},
	joulev1connect.TaskServiceSignBucketRequestsProcedure: {host: true},

	joulev1connect.OperatorServiceListPeersProcedure:    {reads: true},
	joulev1connect.OperatorServiceSaveSnapshotProcedure: {reads: true},

	joulev1connect.OperatorServiceGetCertificateProcedure:          {reads: true},
	joulev1connect.OperatorServiceAcceptServerInvitationProcedure:  {invited: true},
	joulev1connect.OperatorServiceAcceptGatewayInvitationProcedure: {invited: true},

	joulev1connect.ReceiptServiceGetLogProcedure:          {reads: true, people: true},
	joulev1connect.ReceiptServiceGetHostReceiptsProcedure: {host: true},
	joulev1connect.ReceiptServiceGetReceiptsProcedure: {reads: true, customer: own(func(r *joulev1.GetReceiptsRequest) *string { return &r.Customer }),
		supplier: own(func(r *joulev1.GetReceiptsRequest) *string { return &r.Supplier })},

	joulev1connect.GatewayServiceFollowProcedure:       {gateway: true},
	joulev1connect.GatewayServiceGetAcmeEntryProcedure: {gateway: true},
	joulev1connect.GatewayServicePutAcmeEntryProcedure: {gateway: true},

	joulev1connect.JoinServiceJoinHostProcedure:       {invited: true},
	joulev1connect.JoinServiceGetHostStateProcedure:   {host: true},
	joulev1connect.JoinServiceGetNomadClientProcedure: {host: true},
	joulev1connect.JoinServiceStartTestTaskProcedure:  {host: true},
	joulev1connect.JoinServiceGetTestTaskProcedure:    {host: true},
	joulev1connect.JoinServiceVacateHostProcedure:     {host: true},
	joulev1connect.JoinServiceChallengeProcedure:      {host: true},
	joulev1connect.JoinServiceLocateProcedure:         {host: true},
	joulev1connect.JoinServiceLeaveClusterProcedure:   {host: true},

	joulev1connect.HostServiceOpenLeaseProcedure:  {host: true},
	joulev1connect.HostServiceCloseLeaseProcedure: {host: true},
	joulev1connect.HostServiceSessionProcedure:    {host: true},
})

// withCommandRules adds a rule for each ledger command that names its givers and has no rule yet.
func withCommandRules(rules map[string]rule) map[string]rule {
	for kind := range ledger.KindLast + 1 {
		cmd := ledger.NewCommand(kind)
		givers := ledger.DescriptionOf(cmd).Givers
		if len(givers) == 0 {
			continue
		}
		procedure := settlementPrefix + reflect.TypeOf(cmd).Elem().Name()
		if _, listed := rules[procedure]; listed {
			continue
		}
		var r rule
		for _, role := range givers {
			switch role {
			case ledger.RoleCashier:
				r.cashier = anyone
			case ledger.RoleCustomer:
				r.customer = ownByField("customer")
			case ledger.RoleSupplier:
				r.supplier = ownByField("supplier")
			}
		}
		rules[procedure] = r
	}
	return rules
}

// ownByField restricts a request to the caller by its field "customer" or "supplier". A supplier's
// request may name one of its hosts instead.
func ownByField(party protoreflect.Name) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		m := req.(proto.Message).ProtoReflect()
		fields := m.Descriptor().Fields()
		if field := fields.ByName(party); field != nil {
			name := m.Get(field).String()
			err := restrict(&name, subject)
			m.Set(field, protoreflect.ValueOfString(name))
			return err
		}
		if field := fields.ByName("host"); field != nil && party == "supplier" {
			return s.checkOwnHost(ctx, m.Get(field).String(), subject)
		}
		return forbidden("%s names no %s", m.Descriptor().Name(), party)
	}
}

func forbidden(format string, args ...any) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_FORBIDDEN, format, args...)
}

func anyone(context.Context, *Server, any, string) error { return nil }

// own restricts a request to the caller by the field that names a party.
func own[Req any](field func(*Req) *string) scope {
	return func(_ context.Context, _ *Server, req any, subject string) error {
		return restrict(field(req.(*Req)), subject)
	}
}

// restrict makes name the subject's where it is open.
func restrict(name *string, subject string) error {
	if *name == "" {
		*name = subject
	}
	if *name != subject {
		return forbidden("%q is not yours: this token is %q's", *name, subject)
	}
	return nil
}

func ownParty(party joulev1.Party) scope {
	return func(_ context.Context, _ *Server, req any, subject string) error {
		r := req.(*joulev1.RequestWithdrawalRequest)
		if r.Party == joulev1.Party_PARTY_UNSPECIFIED {
			r.Party = party
		}
		if r.Party != party {
			return forbidden("party: this token withdraws its own balance alone")
		}
		return restrict(&r.Name, subject)
	}
}

// ownBond lets a supplier bond its earnings. That a deposit has come is for an
// operator to say.
func ownBond(_ context.Context, _ *Server, req any, subject string) error {
	r := req.(*joulev1.BondRequest)
	if r.From != "earnings" {
		return forbidden("from: this token bonds earnings alone; an operator books deposits")
	}
	return restrict(&r.Supplier, subject)
}

// depositedBond lets a cashier book stake that came from outside.
func depositedBond(_ context.Context, _ *Server, req any, _ string) error {
	if req.(*joulev1.BondRequest).From != "deposit" {
		return forbidden("from: a cashier books deposits alone")
	}
	return nil
}

// ownOrders restricts a list of orders to those that the caller gave.
func ownOrders(ctx context.Context, _ *Server, req any, _ string) error {
	return restrict(&req.(*joulev1.ListOrdersRequest).By, callerOf(ctx).id.Name)
}

func (s *Server) checkOwnHost(ctx context.Context, host, supplier string) error {
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		if h, ok := l.Host(host); !ok || (names{l}).supplier(h.Supplier) != supplier {
			return notFound("host %q of supplier %q", host, supplier)
		}
		return nil
	})
}

// ownLease restricts a request to leases that the calling customer pays for.
// Others' are as good as not there.
func ownLease[Req any](id func(*Req) uint64) scope {
	return leaseOf(id, ledger.PartyCustomer)
}

// ownSuppliersLease is ownLease for suppliers.
func ownSuppliersLease[Req any](id func(*Req) uint64) scope {
	return leaseOf(id, ledger.PartySupplier)
}

func leaseOf[Req any](id func(*Req) uint64, owner ledger.Party) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		return s.checkOwnLease(ctx, ledger.LeaseID(id(req.(*Req))), owner, subject)
	}
}

// ownReport restricts a report to a lease that the calling customer pays for.
func ownReport(ctx context.Context, s *Server, req any, subject string) error {
	r := req.(*joulev1.ReportLeaseRequest)
	if err := restrict(&r.Customer, subject); err != nil {
		return err
	}
	return s.checkOwnLease(ctx, ledger.LeaseID(r.LeaseId), ledger.PartyCustomer, subject)
}

// ownedPrefixes begin the names of the accounts that a party of this role owns;
// for an operator, of all that either owns.
func ownedPrefixes(r access.Role) []string {
	switch r {
	case access.Customer:
		return []string{"customer/", "hold/", "owed/", "credit/"}
	case access.Supplier:
		return []string{"supplier/", "stake/", "unbonding/"}
	}
	return append(ownedPrefixes(access.Customer), ownedPrefixes(access.Supplier)...)
}

// restrictAccount makes account all of the subject's where it is open.
func restrictAccount(ctx context.Context, account *string, subject string) error {
	if *account == "" || *account == subject {
		*account = subject
		return nil
	}
	prefixes := ownedPrefixes(callerOf(ctx).id.Role)
	for _, p := range prefixes {
		if *account == p+subject {
			return nil
		}
	}
	return forbidden("account %q is not yours: yours are %s", *account, strings.Join(prefixed(prefixes, subject), ", "))
}

func prefixed(prefixes []string, subject string) []string {
	out := make([]string, len(prefixes))
	for i, p := range prefixes {
		out[i] = p + subject
	}
	return out
}

func ownAccounts(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.ListAccountsRequest).Name, subject)
}

func ownStatement(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.GetStatementRequest).Account, subject)
}

func ownWithdrawals(ctx context.Context, _ *Server, req any, subject string) error {
	return restrictAccount(ctx, &req.(*joulev1.ListWithdrawalsRequest).Account, subject)
}

// accessInterceptor lets those through whom the rules let.
type accessInterceptor struct{ s *Server }

func (i accessInterceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if err := i.s.allow(ctx, req.Spec().Procedure, req.Any()); err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
}

func (i accessInterceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (i accessInterceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if err := i.s.allow(ctx, conn.Spec().Procedure, nil); err != nil {
			return err
		}
		return next(ctx, conn)
	}
}

// allow checks a request against the rules; it may fill in whose it is.
func (s *Server) allow(ctx context.Context, procedure string, req any) error {
	c, r := callerOf(ctx), rules[procedure]
	if err := c.checkWeb(procedure); err != nil {
		return err
	}
	if r.host || r.invited || c.id.Role != access.Nobody && (r.all || r.people && c.id.Role != access.Gateway) {
		return nil
	}
	var sc scope
	switch c.id.Role {
	case access.Nobody:
		return cmp.Or(c.refused, unauthenticated("a token is needed"))
	case access.Operator:
		return nil
	case access.Gateway:
		if r.gateway {
			return nil
		}
	case access.Auditor:
		if r.reads && !r.private {
			return nil
		}
	case access.Cashier:
		sc = r.cashier
	case access.Customer:
		sc = r.customer
	case access.Supplier:
		sc = r.supplier
	}
	if sc == nil {
		return forbidden("%s is not for %ss", procedure[strings.LastIndexByte(procedure, '/')+1:], c.id.Role)
	}
	return sc(ctx, s, req, c.id.Subject)
}
