package ledger

// EntryKind numbers the kinds of journal entries. Replicated: append only.
type EntryKind uint8

// The kinds of entries: a transfer moves money, everything else is a fact that
// readers of the journal need beside the transfers.
const (
	EntryTransfer      EntryKind = 1
	EntryAccount       EntryKind = 2
	EntryRate          EntryKind = 3
	EntryPolicy        EntryKind = 4
	EntryOffer         EntryKind = 5
	EntryHost          EntryKind = 6
	EntryLeaseOpened   EntryKind = 7
	EntryUsage         EntryKind = 8
	EntryLeaseClosed   EntryKind = 9
	EntryRecordRefused EntryKind = 10
	EntryCustomer      EntryKind = 11
	EntrySupplier      EntryKind = 12

	EntryRateProposed    EntryKind = 13
	EntryRateOverridden  EntryKind = 14
	EntryConversion      EntryKind = 15
	EntryRateGuard       EntryKind = 16
	EntryWithdrawal      EntryKind = 17
	EntryWithdrawalEnded EntryKind = 18
	EntryCorrection      EntryKind = 19
	EntryStakePolicy     EntryKind = 20
	EntryUnbonding       EntryKind = 21
	EntryUnbondingEnded  EntryKind = 22
	EntryFineSchedule    EntryKind = 23
	EntryFineProposed    EntryKind = 24
	EntryFineIssued      EntryKind = 25
	EntryFineChanged     EntryKind = 26
	EntryStakeBought     EntryKind = 27
	EntryHostRetired     EntryKind = 28
	EntryStandbyOffer    EntryKind = 29
	EntryMember          EntryKind = 30
	EntrySlotTaken       EntryKind = 31
	EntrySlotLeft        EntryKind = 32
	EntrySlotSuspended   EntryKind = 33
	EntryRecovery        EntryKind = 34
	EntryDevices         EntryKind = 35
	EntrySlotMoved       EntryKind = 36
	EntryPoolSized       EntryKind = 37
	EntryOvertime        EntryKind = 38
	EntryPoolOpened      EntryKind = 39
	EntryWriteOff        EntryKind = 40
	EntryExtraOffer      EntryKind = 41
	EntryExtraAgreed     EntryKind = 42
	EntryExtraUsage      EntryKind = 43
	EntryCustomerStatus  EntryKind = 44
	EntryRecoveryStarted EntryKind = 45
	EntryEarnedStake     EntryKind = 46
	EntryLeaseForgotten  EntryKind = 47
	EntryRatesForgotten  EntryKind = 48
	EntryLeaseRecalled   EntryKind = 49
	EntryLeaseCapped     EntryKind = 50
	EntryLeaseReported   EntryKind = 51
	EntryStandbyCapped   EntryKind = 52
	EntryDollarPayouts   EntryKind = 53
	EntryEarningsSold    EntryKind = 54
)

// Reason is why a transfer was made. Replicated: append only.
type Reason uint8

// The reasons.
const (
	ReasonDeposit  Reason = 1  // external → customer, or supplier (JOULE)
	ReasonWithdraw Reason = 2  // party → external
	ReasonMint     Reason = 3  // issuance → treasury
	ReasonHold     Reason = 4  // customer → hold
	ReasonRelease  Reason = 5  // hold → customer
	ReasonCharge   Reason = 6  // hold → treasury (USD), or hold → supplier (JOULE payers)
	ReasonPay      Reason = 7  // treasury → supplier (JOULE)
	ReasonFee      Reason = 8  // treasury → fees (JOULE), or hold → fees (JOULE payers)
	ReasonAccrue   Reason = 9  // hold → accrued (USD): charged while conversion is paused (rule M6)
	ReasonConvert  Reason = 10 // accrued → treasury (USD): the accrued amount converts

	ReasonWithdrawRequest Reason = 11 // party → withdrawing; when it is confirmed, ReasonWithdraw from there to external
	ReasonWithdrawReturn  Reason = 12 // withdrawing → party
	ReasonCorrect         Reason = 13 // between customer, supplier, treasury; of a deposit, customer → external → customer
	ReasonBond            Reason = 14 // supplier or external → stake
	ReasonUnbond          Reason = 15 // stake → unbonding
	ReasonUnbonded        Reason = 16 // unbonding → supplier
	ReasonFine            Reason = 17 // supplier, stake or unbonding → escrow
	ReasonFineReturn      Reason = 18 // escrow → where ReasonFine took it
	ReasonRemedy          Reason = 19 // escrow → customer
	ReasonForfeit         Reason = 20 // escrow → treasury
	ReasonBuyStake        Reason = 21 // external → treasury (USD), then treasury → stake (JOULE)
	ReasonDebt            Reason = 22 // owed → customer: what it lacks of a deposit or credit line that is taken back
	ReasonRepay           Reason = 23 // customer → owed
	ReasonWriteOff        Reason = 24 // losses → owed
	ReasonCreditLine      Reason = 25 // credit → customer, and back
	ReasonSell            Reason = 26 // supplier → withdrawing → treasury (JOULE), and treasury → supplier (USD)
	ReasonSellReturn      Reason = 27 // both back, if the withdrawal fails; JOULE alone if a sale is repriced
)

// Entry is one line of the journal. Seq is dense from 1 over the whole ledger.
// Exactly the member named by Kind is set. A usage record makes four entries,
// so they are kept small.
type Entry struct {
	Seq      uint64
	Time     Time
	Kind     EntryKind
	Transfer Transfer
	Usage    *Usage
	Fact     Fact
}

// LeaseID is the lease that an entry is about; 0: none.
func (e *Entry) LeaseID() LeaseID {
	switch e.Kind {
	case EntryTransfer:
		return e.Transfer.Lease
	case EntryUsage:
		return e.Usage.Lease
	}
	if f, ok := e.Fact.(interface{ lease() LeaseID }); ok {
		return f.lease()
	}
	return 0
}

// Transfer is one movement of money (rule M2).
type Transfer struct {
	Debit    AccountID // pays
	Credit   AccountID // receives
	Amount   int64     // > 0
	Lease    LeaseID   // 0: none
	Rate     RateID    // of a conversion; 0: none
	Currency Currency
	Reason   Reason
	Ref      string // outside reference, or "withdrawal/1", "correction/1", "unbonding/1", "fine/1"
}

func (t *Transfer) Fields(f *Fields) {
	Num(f, "debit", &t.Debit)
	Num(f, "credit", &t.Credit)
	Num(f, "currency", &t.Currency)
	Num(f, "amount", &t.Amount)
	Num(f, "reason", &t.Reason)
	Num(f, "lease", &t.Lease)
	Num(f, "rate", &t.Rate)
	f.Text("ref", &t.Ref)
}

// Fact is one of the types in the table below. One that is about a lease says so
// with a method lease.
type Fact interface {
	Kind() EntryKind
	Lister
}

// facts has every kind of entry with a fact.
var facts = [...]func() Fact{
	EntryAccount:         factOf[AccountOpened],
	EntryRate:            factOf[RateSet],
	EntryPolicy:          factOf[PolicySet],
	EntryOffer:           factOf[OfferSet],
	EntryHost:            factOf[HostEnrolled],
	EntryLeaseOpened:     factOf[LeaseOpened],
	EntryLeaseClosed:     factOf[LeaseClosed],
	EntryRecordRefused:   factOf[RecordRefused],
	EntryCustomer:        factOf[CustomerCreated],
	EntrySupplier:        factOf[SupplierCreated],
	EntryRateProposed:    factOf[RateProposed],
	EntryRateOverridden:  factOf[RateOverridden],
	EntryConversion:      factOf[ConversionChanged],
	EntryRateGuard:       factOf[RateGuardSet],
	EntryWithdrawal:      factOf[WithdrawalRequested],
	EntryWithdrawalEnded: factOf[WithdrawalEnded],
	EntryCorrection:      factOf[CorrectionMade],
	EntryStakePolicy:     factOf[StakePolicySet],
	EntryUnbonding:       factOf[UnbondingStarted],
	EntryUnbondingEnded:  factOf[UnbondingEnded],
	EntryFineSchedule:    factOf[FineScheduleSet],
	EntryFineProposed:    factOf[FineProposed],
	EntryFineIssued:      factOf[FineIssued],
	EntryFineChanged:     factOf[FineChanged],
	EntryStakeBought:     factOf[StakeBought],
	EntryHostRetired:     factOf[HostRetired],
	EntryStandbyOffer:    factOf[StandbyOffered],
	EntryMember:          factOf[MemberJoined],
	EntrySlotTaken:       factOf[SlotTaken],
	EntrySlotLeft:        factOf[SlotLeft],
	EntrySlotSuspended:   factOf[SlotSuspended],
	EntryRecovery:        factOf[RecoveryNoted],
	EntryDevices:         factOf[DevicesTaken],
	EntrySlotMoved:       factOf[SlotMoved],
	EntryPoolSized:       factOf[PoolSized],
	EntryOvertime:        factOf[OvertimeGranted],
	EntryPoolOpened:      factOf[PoolOpened],
	EntryWriteOff:        factOf[DebtWrittenOff],
	EntryExtraOffer:      factOf[ExtraOffered],
	EntryExtraAgreed:     factOf[ExtraAgreed],
	EntryExtraUsage:      factOf[ExtraUsage],
	EntryCustomerStatus:  factOf[CustomerStatusSet],
	EntryRecoveryStarted: factOf[Recovery],
	EntryEarnedStake:     factOf[EarnedStakeSet],
	EntryLeaseForgotten:  factOf[LeaseForgotten],
	EntryRatesForgotten:  factOf[RatesForgotten],
	EntryLeaseRecalled:   factOf[LeaseRecalled],
	EntryLeaseCapped:     factOf[LeaseCapped],
	EntryLeaseReported:   factOf[LeaseReported],
	EntryStandbyCapped:   factOf[StandbyCapped],
	EntryDollarPayouts:   factOf[DollarPayoutsSet],
	EntryEarningsSold:    factOf[EarningsSold],
}

func factOf[F any, P interface {
	*F
	Fact
}]() Fact {

	return P(new(F))
}

// NewFact returns an empty fact for an entry of a kind, to read one into; nil if
// this version knows no such kind.
func NewFact(kind EntryKind) Fact {
	if int(kind) >= len(facts) || facts[kind] == nil {
		return nil
	}
	return facts[kind]()
}
