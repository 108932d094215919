package ledger

import (
	"cmp"

	"github.com/joulecloud/joule/settlement/dimension"
)

// Command is one of the types in the table below. The numbers given by Kind are
// replicated: append only, never reuse; an unknown one stops the server
// ("upgrade this node").
type Command interface {
	Kind() CommandKind
	Lister
}

// CommandKind numbers the commands on the wire.
type CommandKind uint16

// The commands.
const (
	KindCreateCustomer CommandKind = 1
	KindCreateSupplier CommandKind = 2
	KindEnrollHost     CommandKind = 3
	KindSetOffer       CommandKind = 4
	KindSetRate        CommandKind = 5
	KindSetPolicy      CommandKind = 6
	KindDeposit        CommandKind = 7
	KindMint           CommandKind = 8
	KindWithdraw       CommandKind = 9
	KindOpenLease      CommandKind = 10
	KindTopUpLease     CommandKind = 11
	KindCloseLease     CommandKind = 12
	KindUsageBatch     CommandKind = 13

	KindProposeRate       CommandKind = 14
	KindOverrideRate      CommandKind = 15
	KindSetRateGuard      CommandKind = 16
	KindRequestWithdrawal CommandKind = 17
	KindConfirmWithdrawal CommandKind = 18
	KindFailWithdrawal    CommandKind = 19
	KindCorrect           CommandKind = 20
	KindSetStakePolicy    CommandKind = 21
	KindBond              CommandKind = 22
	KindUnbond            CommandKind = 23
	KindSetFineSchedule   CommandKind = 24
	KindIssueFine         CommandKind = 25
	KindProposeFine       CommandKind = 26
	KindApproveFine       CommandKind = 27
	KindAppealFine        CommandKind = 28
	KindVoidFine          CommandKind = 29
	KindTick              CommandKind = 30
	KindBuyStake          CommandKind = 31
	KindRetireHost        CommandKind = 32
	KindOpenLeaseMore     CommandKind = 33 // an OpenLease with a pool or devices
	KindSetStandbyOffer   CommandKind = 34 // a SetOffer with a price for standby
	KindSuspendSlot       CommandKind = 35
	KindActivateSlot      CommandKind = 36
	KindNoteRecovery      CommandKind = 37
	KindBookOnce          CommandKind = 38
	KindBookPayout        CommandKind = 39 // a BookOnce of what has left
	KindForgetRefusals    CommandKind = 40
	KindCorrectDeposit    CommandKind = 41
	KindBookCorrection    CommandKind = 42 // a BookOnce of a correction
	KindMoveSlot          CommandKind = 43 // an ActivateSlot that says why
	KindSizePool          CommandKind = 44
	KindFreeSlot          CommandKind = 45
	KindCompactBatch      CommandKind = 46 // a UsageBatch with compact records
	KindGrantOvertime     CommandKind = 47
	KindOpenPool          CommandKind = 48
	KindRebalanceSlot     CommandKind = 49 // an ActivateSlot for MoveStarting or MoveSpread
	KindReviseRules       CommandKind = 50
	KindWriteOff          CommandKind = 51
	KindConfirmBatch      CommandKind = 52

	KindOrder        CommandKind = 59
	KindGrantAccess  CommandKind = 60
	KindRotateAccess CommandKind = 61
	KindRevokeAccess CommandKind = 62
	KindSetApprovals CommandKind = 63
	KindSetBounds    CommandKind = 64
	KindApprove      CommandKind = 65
	KindRefuseOrder  CommandKind = 66

	KindCreateSignInLink CommandKind = 67
	KindStartWebSession  CommandKind = 68
	KindEndWebSessions   CommandKind = 69

	KindIssueInvoice    CommandKind = 70
	KindSuspendCustomer CommandKind = 71
	KindResumeCustomer  CommandKind = 72
	KindCloseCustomer   CommandKind = 73
	KindSetCreditLine   CommandKind = 74

	KindCreateInvitation CommandKind = 75
	KindRevokeInvitation CommandKind = 76
	KindJoinHost         CommandKind = 77

	KindSetPayoutAddress CommandKind = 78
	KindRequestDuePayout CommandKind = 79
	KindClaimWithdrawal  CommandKind = 80
	KindCancelWithdrawal CommandKind = 81
	KindAddReceiver      CommandKind = 82
	KindRemoveReceiver   CommandKind = 83
	KindCountTestMessage CommandKind = 84
	KindQueueMessage     CommandKind = 85
	KindAckMessage       CommandKind = 86
	KindForgetCauses     CommandKind = 87
	KindSetModelOffer    CommandKind = 88 // a SetOffer with prices by GPU model
	KindOpenModelLease   CommandKind = 89 // an OpenLease that names its cards

	KindSetMemo CommandKind = 90

	KindStartPayout     CommandKind = 91
	KindReversePayment  CommandKind = 92
	KindSupplierDeposit CommandKind = 93
	KindCancelInvoice   CommandKind = 94

	KindSecondRevision   CommandKind = 95
	KindRestrictPayouts  CommandKind = 96
	KindIssueCreditNotes CommandKind = 97 // an IssueInvoice with credits
	KindStartRecovery    CommandKind = 98
	KindConfirmRecovery  CommandKind = 99

	KindRecordMeasurement CommandKind = 100
	KindRecordFault       CommandKind = 101
	KindSetQuarantine     CommandKind = 102
	KindSetEarnedStake    CommandKind = 103
	KindBuildStakes       CommandKind = 104
	KindCheaperSlot       CommandKind = 105 // an ActivateSlot for MoveCheaper

	KindForget      CommandKind = 106
	KindRecallLease CommandKind = 107

	KindAmendedRevision CommandKind = 108 // a SecondRevision to RevisionFineOrder
	KindHoldingRevision CommandKind = 109 // a SecondRevision to RevisionHolds

	KindDiscardMeasurement CommandKind = 110

	KindOpenCappedLease CommandKind = 111 // an OpenLease with a cap
	KindReportLease     CommandKind = 112

	KindRecordRoundTrips CommandKind = 113
	KindSetCountry       CommandKind = 114

	KindDollarRevision         CommandKind = 115 // a SecondRevision to RevisionDollars
	KindSetDollarPayouts       CommandKind = 116
	KindSuspendSupplier        CommandKind = 117
	KindResumeSupplier         CommandKind = 118
	KindOpenStandbyCappedLease CommandKind = 119 // an OpenLease with a cap for standby time
	KindSetLeaseDeadline       CommandKind = 120

	KindClaimsRevision CommandKind = 121 // a SecondRevision to RevisionClaims
	KindUndoRevision   CommandKind = 122 // a SecondRevision to RevisionUndo

	KindBackdateLeaseDeadline CommandKind = 123

	// KindLast is the highest kind that this version knows; a new command takes the next.
	// Each extra dimension has three kinds, which dimension.Table names.
	KindLast = max(KindBackdateLeaseDeadline, dimension.LastKind)
)

// OfUsage says whether commands of the kind are usage batches.
func (k CommandKind) OfUsage() bool {
	for i := range dimension.Extras {
		if k == CommandKind(dimension.Extra(i).Kinds.Batch) {
			return true
		}
	}
	return k == KindUsageBatch || k == KindCompactBatch
}

// Envelope is a command with its idempotency key (rule M7). The key is 1 to
// KeyBytesMax bytes for every command but those that have none: UsageBatch, whose
// records carry their own sequence, and Tick, Forget, ForgetRefusals, BuildStakes, ReviseRules and
// SecondRevision, which do at any time only what is due then.
type Envelope struct {
	Key     string
	Command Command
}

// descriptions describes every kind of command once. Type command explains the fields.
func descriptions() [KindLast + 1]describer {
	return [KindLast + 1]describer{
		KindCreateCustomer: command[CreateCustomer]{apply: (*Ledger).createCustomer, needs: needsNothing, pasted: "Namespace",
			words: `create customer {{.Name}}, namespace {{quote .Namespace}}, paying in {{currency .PayIn}}`},
		KindCreateSupplier: command[CreateSupplier]{apply: (*Ledger).createSupplier, needs: needsNothing, words: `create supplier {{.Name}}`},
		KindEnrollHost: command[EnrollHost]{apply: (*Ledger).enrollHost, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `enroll {{class .Class}} host {{.Name}} of {{.Supplier}}, key {{printf "%.8x" .PublicKey}}`},
		KindSetOffer: command[SetOffer]{apply: (*Ledger).setOffer, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `offer host {{.Host}} at {{prices .}}, standby {{.StandbyPercent}}%`},
		KindSetRate: command[SetRate]{apply: (*Ledger).setRate, setting: "the rate", words: `{{usd .NUSDPerJoule}} per JOULE`},
		KindSetPolicy: command[SetPolicy]{apply: (*Ledger).setPolicy, setting: "the policy",
			words: `fee {{percent .FeePPM}}, slice {{duration32 .SliceMs}}`},
		KindDeposit: command[Deposit]{apply: (*Ledger).deposit, givers: []Role{RoleCashier}, pasted: "Ref", once: KindBookOnce,
			value: func(l *Ledger, c *Deposit) NUSD { return l.inUSD(c.Amount, c.Currency) },
			words: `deposit {{amount .Amount .Currency}} for customer {{.Customer}}, reference {{quote .Ref}}`},
		KindMint: command[Mint]{apply: (*Ledger).mint, pasted: "Ref", once: KindBookOnce,
			value: func(l *Ledger, c *Mint) NUSD { return l.inUSD(int64(c.Amount), JOULE) },
			words: `mint {{joule .Amount}}, reference {{quote .Ref}}`},
		KindWithdraw: command[Withdraw]{apply: (*Ledger).withdraw, givers: []Role{RoleCashier}, pasted: "Ref", once: KindBookPayout,
			value: func(l *Ledger, c *Withdraw) NUSD { return l.inUSD(c.Amount, c.Currency) },
			words: `book a payout of {{amount .Amount .Currency}} to {{party .Party .Name}}, reference {{quote .Ref}}`},
		KindOpenLease:  command[OpenLease]{apply: (*Ledger).openLease, brief: true, needs: needsNothing},
		KindTopUpLease: command[TopUpLease]{apply: (*Ledger).topUpLease, needs: needsNothing, words: `hold {{.Slices}} slices for lease L{{.Lease}}`},
		KindCloseLease: command[CloseLease]{apply: (*Ledger).closeLease, brief: true, needs: needsNothing, words: `close lease L{{.Lease}}`},
		KindUsageBatch: command[UsageBatch]{keyless: (*Ledger).usageBatch},

		KindProposeRate: command[ProposeRate]{apply: (*Ledger).proposeRate, brief: true, needs: needsNothing},
		KindOverrideRate: command[OverrideRate]{apply: (*Ledger).overrideRate, brief: true, needs: needsNothing, when: (*Ledger).isFeedOverride,
			words: `convert at rate {{.Rate}} for {{duration .ForMs}}, whatever the guard says: {{quote .Why}}`},
		KindSetRateGuard: command[SetRateGuard]{apply: (*Ledger).setRateGuard, setting: "the rate guard",
			words: `stale after {{duration .MaxAgeMs}}, doubtful beyond {{percent .DeviationPPM}} of the average over {{duration .WindowMs}}`},
		KindRequestWithdrawal: command[RequestWithdrawal]{apply: (*Ledger).requestWithdrawal, pasted: "To",
			value: func(l *Ledger, c *RequestWithdrawal) NUSD { return l.inUSD(c.Amount, c.Currency) },
			words: `withdraw {{amount .Amount .Currency}} of {{party .Party .Name}} to {{if .To}}{{quote .To}}{{else}}the remembered address{{end}}`},
		KindConfirmWithdrawal: command[ConfirmWithdrawal]{apply: (*Ledger).confirmWithdrawal, needs: needsSignature, givers: []Role{RoleCashier}, pasted: "Ref", once: KindBookPayout,
			when:  func(l *Ledger, o *Order, _ *ConfirmWithdrawal) bool { return l.confirmsOwnPayout(o) },
			value: func(l *Ledger, c *ConfirmWithdrawal) NUSD { return l.withdrawalsValue(c.Withdrawal) },
			words: `confirm withdrawal {{.Withdrawal}} as paid, reference {{quote .Ref}}`},
		KindFailWithdrawal: command[FailWithdrawal]{apply: (*Ledger).failWithdrawal, givers: []Role{RoleCashier}, // a withdrawal that fails may have been paid
			value: func(l *Ledger, c *FailWithdrawal) NUSD { return l.withdrawalsValue(c.Withdrawal) },
			words: `give withdrawal {{.Withdrawal}} back as failed: {{quote .Why}}`},
		KindCorrect: command[Correct]{apply: (*Ledger).correct, value: (*Ledger).correctionValue, once: KindBookCorrection,
			words: `correct entry {{.Entry}} of lease L{{.Lease}} by {{legs .Legs}}: {{quote .Why}}`},
		KindSetStakePolicy: command[SetStakePolicy]{apply: (*Ledger).setStakePolicy, setting: "the stake policy",
			words: `{{joule .BasePerHost}} for each host and {{percent .FactorPPM}} of the hourly value of open leases, unbonding takes {{duration .UnbondMs}}`},
		KindBond: command[Bond]{apply: (*Ledger).bond, needs: needsNothing, givers: []Role{RoleCashier}, pasted: "Ref", once: KindBookOnce,
			when:  func(_ *Ledger, _ *Order, c *Bond) bool { return c.From == BondEarnings },
			value: func(l *Ledger, c *Bond) NUSD { return l.inUSD(int64(c.Amount), JOULE) },
			words: `add {{joule .Amount}} to the stake of {{.Supplier}}, from {{bondSource .}}`},
		KindUnbond: command[Unbond]{apply: (*Ledger).unbond, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `take {{joule .Amount}} out of the stake of {{.Supplier}}`},
		KindSetFineSchedule: command[SetFineSchedule]{apply: (*Ledger).setFineSchedule, setting: "the fines",
			words: `{{fineRules .Rules}}; appeal within {{duration .AppealMs}}, repeats within {{duration .RepeatMs}}, at most {{percent .DayCapPPM}} a day`},
		KindIssueFine: command[IssueFine]{apply: (*Ledger).issueFine, needs: needsNothing, words: `fine {{offence .FineCase}}`},
		KindProposeFine: command[ProposeFine]{apply: (*Ledger).proposeFine, needs: needsSignature,
			words: `fine {{offence .FineCase}}: {{quote .Why}}`},
		KindApproveFine: command[ApproveFine]{apply: (*Ledger).approveFine, needs: needsSignature,
			when: func(l *Ledger, _ *Order, c *ApproveFine) bool {
				return l.ApprovedOrder(c) != 0 || c.Fine > l.FineCount()
			},
			words: `approve fine {{.Fine}}`},
		KindAppealFine: command[AppealFine]{apply: (*Ledger).appealFine, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `appeal fine {{.Fine}} of {{.Supplier}}: {{quote .Why}}`},
		KindVoidFine: command[VoidFine]{apply: (*Ledger).voidFine, value: (*Ledger).voidedValue,
			words: `void fine {{.Fine}}: {{quote .Why}}`},
		KindTick: command[Tick]{keyless: (*Ledger).tick},
		KindBuyStake: command[BuyStake]{apply: (*Ledger).buyStake, givers: []Role{RoleCashier}, pasted: "Ref", once: KindBookOnce,
			value: func(_ *Ledger, c *BuyStake) NUSD { return c.Paid },
			words: `buy stake for {{.Supplier}} with {{usd .Paid}}, reference {{quote .Ref}}`},
		KindRetireHost: command[RetireHost]{apply: (*Ledger).retireHost, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `retire host {{.Host}}`},
		KindOpenLeaseMore:   variant{KindOpenLease, func() Command { return &OpenLease{Slots: 1} }},
		KindSetStandbyOffer: variant{KindSetOffer, func() Command { return &SetOffer{StandbyPercent: 1} }},
		KindSuspendSlot:     command[SuspendSlot]{apply: (*Ledger).suspendSlot, brief: true, needs: needsNothing},
		KindActivateSlot:    command[ActivateSlot]{apply: (*Ledger).activateSlot, brief: true, needs: needsNothing},
		KindNoteRecovery:    command[NoteRecovery]{apply: (*Ledger).noteRecovery, needs: needsNothing},
		KindBookOnce:        command[BookOnce]{apply: (*Ledger).bookOnce, least: func() Command { return &BookOnce{Command: new(Deposit)} }},
		KindBookPayout:      variant{KindBookOnce, func() Command { return &BookOnce{Command: new(Withdraw)} }},
		KindForgetRefusals:  command[ForgetRefusals]{keyless: (*Ledger).forgetRefusals},
		KindCorrectDeposit: command[CorrectDeposit]{apply: (*Ledger).correctDeposit, once: KindBookCorrection,
			value: func(l *Ledger, c *CorrectDeposit) NUSD { return l.inUSD(cmp.Or(c.Amount, c.Deposited), c.Currency) },
			words: `move {{if .Amount}}{{amount .Amount .Currency}}{{else}}all that is left{{end}} of customer {{.Customer}}'s deposit ` +
				`of {{amount .Deposited .Currency}} (entry {{.Entry}}) {{if .To}}to customer {{.To}}{{else}}back out{{end}}: {{quote .Why}}`},
		KindBookCorrection: variant{KindBookOnce, func() Command { return &BookOnce{Command: new(Correct)} }},
		KindMoveSlot:       variant{KindActivateSlot, func() Command { return &ActivateSlot{Why: MoveHostSilent} }},
		KindSizePool:       command[SizePool]{apply: (*Ledger).sizePool, brief: true, needs: needsNothing},
		KindFreeSlot:       command[FreeSlot]{apply: (*Ledger).freeSlot, brief: true, needs: needsNothing},
		KindCompactBatch:   variant{KindUsageBatch, func() Command { return &UsageBatch{Records: []Record{{Compact: true}}} }},
		KindGrantOvertime:  command[GrantOvertime]{apply: (*Ledger).grantOvertime, brief: true, needs: needsNothing},
		KindSetMemo:        command[SetMemo]{apply: (*Ledger).setMemo, brief: true, needs: needsNothing},
		KindOpenPool:       command[OpenPool]{apply: (*Ledger).openPool, brief: true, needs: needsNothing},
		KindRebalanceSlot:  variant{KindActivateSlot, func() Command { return &ActivateSlot{Why: MoveSpread} }},
		KindReviseRules:    command[ReviseRules]{keyless: (*Ledger).reviseRules},
		KindWriteOff: command[WriteOff]{apply: (*Ledger).writeOff, value: (*Ledger).writeOffValue,
			words: `write off {{if .Amount}}{{usd .Amount}}{{else}}all{{end}} of customer {{.Customer}}'s debt: {{quote .Why}}`},
		KindConfirmBatch: command[ConfirmBatch]{apply: (*Ledger).confirmBatch, givers: []Role{RoleCashier}, pasted: "Ref",
			value: func(l *Ledger, c *ConfirmBatch) NUSD { return l.withdrawalsValue(c.Withdrawals...) },
			words: `confirm withdrawals {{.Withdrawals}} as paid, reference {{quote .Ref}}`},

		KindOrder: command[Order]{least: func() Command { return &Order{Command: new(Mint)} }}, // applyKeyed unwraps it
		KindGrantAccess: command[GrantAccess]{apply: (*Ledger).grantAccess,
			words: `give {{.Name}} access as {{.Role}}{{with .Subject}} {{.}}{{end}}: {{credentials .Credentials}}`},
		KindRotateAccess: command[RotateAccess]{apply: (*Ledger).rotateAccess, words: `change the access of {{.Name}}: {{credentials .Credentials}}`},
		KindRevokeAccess: command[RevokeAccess]{apply: (*Ledger).revokeAccess, needs: needsSignature, when: (*Ledger).revokesLesserRole,
			words: `revoke the access of {{.Name}}`},
		KindSetApprovals: command[SetApprovals]{apply: (*Ledger).setApprovals, setting: "approvals",
			words: `{{if eq .Quorum 1}}1 operator decides{{else}}{{.Operators}} operators for rules, access and money above {{usd .Above}}{{end}}, ` +
				`{{if not .Signed}}not {{end}}signed`},
		KindSetBounds: command[SetBounds]{apply: (*Ledger).setBounds, setting: "bounds",
			words: `{{if .RatePPM}}rates within {{percent .RatePPM}}{{else}}any rate{{end}}, suppliers may {{if .KeepSuppliers}}not {{end}}be left short of stake`},
		KindApprove: command[Approve]{apply: (*Ledger).approveNothing, needs: needsSignature,
			words: `approve order {{.Order}} (hash {{printf "%.8x" .Hash}})`},
		KindRefuseOrder: command[RefuseOrder]{apply: (*Ledger).refuseOrder, needs: needsSignature,
			when:  func(l *Ledger, _ *Order, c *RefuseOrder) bool { return l.refusedValue(c) == 0 },
			value: (*Ledger).refusedValue,
			words: `refuse order {{.Order}}: {{quote .Why}}`},

		KindCreateSignInLink: command[CreateSignInLink]{apply: (*Ledger).createSignInLink, brief: true, needs: needsNothing}, // a session's orders need the same signatures as its token's
		KindStartWebSession:  command[StartWebSession]{apply: (*Ledger).startWebSession, brief: true, needs: needsNothing},
		KindEndWebSessions:   command[EndWebSessions]{apply: (*Ledger).endWebSessions, brief: true, needs: needsNothing},

		KindIssueInvoice: command[IssueInvoice]{apply: (*Ledger).issueInvoice, needs: needsNothing,
			words: `invoice customer {{.Customer}} for {{.Month}}`},
		KindSuspendCustomer: command[SuspendCustomer]{apply: (*Ledger).suspendCustomer, needs: needsSignature,
			words: `suspend customer {{.Customer}}: {{quote .Why}}`},
		KindResumeCustomer: command[ResumeCustomer]{apply: (*Ledger).resumeCustomer, needs: needsSignature, words: `resume customer {{.Customer}}`},
		KindCloseCustomer: command[CloseCustomer]{apply: (*Ledger).closeCustomer, value: (*Ledger).closingValue,
			words: `close customer {{.Customer}}, paying back its USD to {{quote .USDTo}} and its JOULE to {{quote .JouleTo}}: {{quote .Why}}`},
		KindSetCreditLine: command[SetCreditLine]{apply: (*Ledger).setCreditLine, value: (*Ledger).creditLineValue,
			words: `set the credit line of customer {{.Customer}} to {{usd .Limit}}: {{quote .Why}}`},

		KindCreateInvitation: command[CreateInvitation]{apply: (*Ledger).createInvitation, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `invite hosts of {{.Supplier}}, at most {{.Uses}}`},
		KindRevokeInvitation: command[RevokeInvitation]{apply: (*Ledger).revokeInvitation, needs: needsNothing,
			words: `revoke invitation {{.Invitation}}`},
		KindJoinHost: command[JoinHost]{apply: (*Ledger).joinHost, needs: needsNothing},

		KindSetPayoutAddress: command[SetPayoutAddress]{apply: (*Ledger).setPayoutAddress, pasted: "To",
			words: `set the {{currency .Currency}} payout address of {{party .Party .Name}} to {{quote .To}}, ` +
				`paid {{if .AutoFrom}}automatically from {{amount .AutoFrom .Currency}}{{else}}on request{{end}}`},
		KindRequestDuePayout: command[RequestDuePayout]{apply: (*Ledger).requestDuePayout, needs: needsNothing}, // the owner has chosen amount and address
		KindClaimWithdrawal: command[ClaimWithdrawal]{apply: (*Ledger).claimWithdrawal, needs: needsNothing, givers: []Role{RoleCashier},
			words: `claim withdrawal {{.Withdrawal}}, to pay it`},
		KindCancelWithdrawal: command[CancelWithdrawal]{apply: (*Ledger).cancelWithdrawal,
			value: func(l *Ledger, c *CancelWithdrawal) NUSD { return l.withdrawalsValue(c.Withdrawal) },
			words: `cancel withdrawal {{.Withdrawal}}`},
		KindAddReceiver: command[AddReceiver]{apply: (*Ledger).addReceiver, needs: needsNothing, givers: []Role{RoleCustomer, RoleSupplier}, pasted: "Address",
			words: `notify {{recipient .Party .Name}} by {{.Channel}}`},
		KindRemoveReceiver: command[RemoveReceiver]{apply: (*Ledger).removeReceiver, needs: needsNothing, words: `remove receiver {{.Receiver}}`},
		KindCountTestMessage: command[CountTestMessage]{apply: (*Ledger).countTestMessage, needs: needsNothing,
			words: `send receiver {{.Receiver}} a test message`},
		KindQueueMessage:   command[QueueMessage]{apply: (*Ledger).queueMessage, brief: true, needs: needsNothing},
		KindAckMessage:     command[AckMessage]{apply: (*Ledger).ackMessage, brief: true, needs: needsNothing},
		KindForgetCauses:   command[ForgetCauses]{apply: (*Ledger).forgetCauses, brief: true, needs: needsNothing},
		KindSetModelOffer:  variant{KindSetOffer, func() Command { return &SetOffer{GPUPrices: new([]GPUPrice)} }},
		KindOpenModelLease: variant{KindOpenLease, func() Command { return &OpenLease{Cards: []string{""}} }},

		KindStartPayout: command[StartPayout]{apply: (*Ledger).startPayout, givers: []Role{RoleCashier}, pasted: "To",
			value: func(l *Ledger, c *StartPayout) NUSD { return l.inUSD(c.Amount, c.Currency) },
			words: `pay withdrawal {{.Withdrawal}}: {{amount .Amount .Currency}} to {{quote .To}}`},
		KindReversePayment: command[ReversePayment]{apply: (*Ledger).reversePayment, givers: []Role{RoleCashier}, pasted: "Ref",
			value: func(_ *Ledger, c *ReversePayment) NUSD { return c.Amount },
			words: `take back {{usd .Amount}} of customer {{.Customer}}'s payment {{deposits .Deposits}}, reference {{quote .Ref}}: {{quote .Why}}`},
		KindSupplierDeposit: command[SupplierDeposit]{apply: (*Ledger).supplierDeposit, givers: []Role{RoleCashier}, pasted: "Ref",
			value: func(l *Ledger, c *SupplierDeposit) NUSD { return l.inUSD(int64(c.Amount), JOULE) },
			words: `deposit {{joule .Amount}} for supplier {{.Supplier}}, reference {{quote .Ref}}`},
		KindCancelInvoice: command[CancelInvoice]{apply: (*Ledger).cancelInvoice, needs: needsNothing,
			words: `cancel the invoice of customer {{.Customer}} for {{.Month}}`},

		KindSecondRevision: command[SecondRevision]{keyless: (*Ledger).secondRevision, least: func() Command { return &SecondRevision{Number: RevisionScopedKeys} }},
		KindRestrictPayouts: command[RestrictPayouts]{apply: (*Ledger).restrictPayouts, needs: needsSignature, givers: []Role{RoleCashier}, pasted: "Ref",
			when: (*Ledger).isRoutineRestriction, value: (*Ledger).ReleasedValue, words: `{{restriction .}}`},
		KindIssueCreditNotes: variant{KindIssueInvoice, func() Command { return &IssueInvoice{Credits: []Credit{{}}} }},
		KindStartRecovery:    command[StartRecovery]{apply: (*Ledger).startRecovery, needs: needsNothing},
		KindConfirmRecovery: command[ConfirmRecovery]{apply: (*Ledger).confirmRecovery,
			words: `confirm the recovery and let payouts go on: {{quote .Why}}`},

		KindRecordMeasurement: command[RecordMeasurement]{apply: (*Ledger).recordMeasurement, brief: true, needs: needsNothing},
		KindRecordFault:       command[RecordFault]{apply: (*Ledger).recordFault, needs: needsNothing},
		KindSetQuarantine:     command[SetQuarantine]{apply: (*Ledger).setQuarantine, needs: needsNothing},
		KindSetEarnedStake: command[SetEarnedStake]{apply: (*Ledger).setEarnedStake, setting: "earned stake",
			words: `{{if .SharePPM}}{{percent .SharePPM}} of earnings build the stake, leases worth {{usd .Starter}} an hour need none{{else}}off{{end}}`},
		KindBuildStakes: command[BuildStakes]{keyless: (*Ledger).buildStakes},
		KindCheaperSlot: variant{KindActivateSlot, func() Command { return &ActivateSlot{Why: MoveCheaper} }},

		KindForget:      command[Forget]{keyless: (*Ledger).forget},
		KindRecallLease: command[RecallLease]{apply: (*Ledger).recallLease, brief: true, needs: needsNothing},

		KindAmendedRevision: variant{KindSecondRevision, func() Command { return &SecondRevision{Number: RevisionFineOrder} }},
		KindHoldingRevision: variant{KindSecondRevision, func() Command { return &SecondRevision{Number: RevisionHolds} }},

		KindDiscardMeasurement: command[DiscardMeasurement]{apply: (*Ledger).discardMeasurement, brief: true, needs: needsNothing},

		KindOpenCappedLease: variant{KindOpenLease, func() Command { return &OpenLease{Cap: 1} }},
		KindReportLease: command[ReportLease]{apply: (*Ledger).reportLease, needs: needsNothing, givers: []Role{RoleCustomer},
			words: `report lease L{{.Lease}} of {{.Customer}}: {{quote .Why}}`},

		KindRecordRoundTrips: command[RecordRoundTrips]{apply: (*Ledger).recordRoundTrips, brief: true, needs: needsNothing},
		KindSetCountry: command[SetCountry]{apply: (*Ledger).setCountry, needs: needsNothing, givers: []Role{RoleSupplier},
			words: `declare host {{.Host}} to be in {{or .Country "no country"}}{{if .Overrule}}, overruling its refutations{{end}}`},

		KindDollarRevision: variant{KindSecondRevision, func() Command { return &SecondRevision{Number: RevisionDollars} }},
		KindSetDollarPayouts: command[SetDollarPayouts]{apply: (*Ledger).setDollarPayouts, setting: "suppliers' payouts in USD",
			words: `{{if .On}}on{{else}}off{{end}}`},
		KindSuspendSupplier: command[SuspendSupplier]{apply: (*Ledger).suspendSupplier, needs: needsSignature,
			words: `suspend supplier {{.Supplier}}: {{quote .Why}}`},
		KindResumeSupplier:         command[ResumeSupplier]{apply: (*Ledger).resumeSupplier, words: `resume supplier {{.Supplier}}`},
		KindOpenStandbyCappedLease: variant{KindOpenLease, func() Command { return &OpenLease{StandbyCap: 1} }},
		KindSetLeaseDeadline:       command[SetLeaseDeadline]{apply: (*Ledger).setLeaseDeadline, brief: true, needs: needsNothing},

		KindClaimsRevision: variant{KindSecondRevision, func() Command { return &SecondRevision{Number: RevisionClaims} }},
		KindUndoRevision:   variant{KindSecondRevision, func() Command { return &SecondRevision{Number: RevisionUndo} }},

		KindBackdateLeaseDeadline: command[BackdateLeaseDeadline]{apply: (*Ledger).backdateLeaseDeadline, brief: true, needs: needsNothing},
	}
}
