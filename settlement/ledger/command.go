package ledger

import "github.com/joulecloud/joule/settlement/dimension"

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

	// KindLast is the highest kind that this version knows; a new command takes the next.
	// Each extra dimension has three kinds, which dimension.Table names.
	KindLast = max(KindConfirmRecovery, dimension.LastKind)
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
// KeyBytesMax bytes for every command but five that have none: UsageBatch, whose
// records carry their own sequence, and Tick, ForgetRefusals, ReviseRules and
// SecondRevision, which do at any time only what is due then.
type Envelope struct {
	Key     string
	Command Command
}

// commandType is what there is to know of a kind of command.
type commandType struct {
	create  func() Command                                  // the least command of the kind
	keyed   func(l *Ledger, cmd Command) Result             // carries it out; nil for one without a key
	keyless func(l *Ledger, key string, cmd Command) Result // carries it out, after checking that there is no key
	once    CommandKind                                     // of the BookOnce that it can be in; 0: of none
}

// commands has every kind of command. It is made in init, for what carries out a
// BookOnce looks up here what is in it.
var commands [KindLast + 1]commandType

func init() {
	commands = [KindLast + 1]commandType{
		KindCreateCustomer: keyed((*Ledger).createCustomer),
		KindCreateSupplier: keyed((*Ledger).createSupplier),
		KindEnrollHost:     keyed((*Ledger).enrollHost),
		KindSetOffer:       keyed((*Ledger).setOffer),
		KindSetRate:        keyed((*Ledger).setRate),
		KindSetPolicy:      keyed((*Ledger).setPolicy),
		KindDeposit:        keyed((*Ledger).deposit).in(KindBookOnce),
		KindMint:           keyed((*Ledger).mint).in(KindBookOnce),
		KindWithdraw:       keyed((*Ledger).withdraw).in(KindBookPayout),
		KindOpenLease:      keyed((*Ledger).openLease),
		KindTopUpLease:     keyed((*Ledger).topUpLease),
		KindCloseLease:     keyed((*Ledger).closeLease),
		KindUsageBatch:     keyless((*Ledger).usageBatch),

		KindProposeRate:       keyed((*Ledger).proposeRate),
		KindOverrideRate:      keyed((*Ledger).overrideRate),
		KindSetRateGuard:      keyed((*Ledger).setRateGuard),
		KindRequestWithdrawal: keyed((*Ledger).requestWithdrawal),
		KindConfirmWithdrawal: keyed((*Ledger).confirmWithdrawal).in(KindBookPayout),
		KindFailWithdrawal:    keyed((*Ledger).failWithdrawal),
		KindCorrect:           keyed((*Ledger).correct).in(KindBookCorrection),
		KindSetStakePolicy:    keyed((*Ledger).setStakePolicy),
		KindBond:              keyed((*Ledger).bond).in(KindBookOnce),
		KindUnbond:            keyed((*Ledger).unbond),
		KindSetFineSchedule:   keyed((*Ledger).setFineSchedule),
		KindIssueFine:         keyed((*Ledger).issueFine),
		KindProposeFine:       keyed((*Ledger).proposeFine),
		KindApproveFine:       keyed((*Ledger).approveFine),
		KindAppealFine:        keyed((*Ledger).appealFine),
		KindVoidFine:          keyed((*Ledger).voidFine),
		KindTick:              keyless((*Ledger).tick),
		KindBuyStake:          keyed((*Ledger).buyStake).in(KindBookOnce),
		KindRetireHost:        keyed((*Ledger).retireHost),
		KindOpenLeaseMore:     keyed((*Ledger).openLease).from(func() Command { return &OpenLease{Slots: 1} }),
		KindSetStandbyOffer:   keyed((*Ledger).setOffer).from(func() Command { return &SetOffer{StandbyPercent: 1} }),
		KindSuspendSlot:       keyed((*Ledger).suspendSlot),
		KindActivateSlot:      keyed((*Ledger).activateSlot),
		KindNoteRecovery:      keyed((*Ledger).noteRecovery),
		KindBookOnce:          keyed((*Ledger).bookOnce).from(func() Command { return &BookOnce{Command: new(Deposit)} }),
		KindBookPayout:        keyed((*Ledger).bookOnce).from(func() Command { return &BookOnce{Command: new(Withdraw)} }),
		KindForgetRefusals:    keyless((*Ledger).forgetRefusals),
		KindCorrectDeposit:    keyed((*Ledger).correctDeposit).in(KindBookCorrection),
		KindBookCorrection:    keyed((*Ledger).bookOnce).from(func() Command { return &BookOnce{Command: new(Correct)} }),
		KindMoveSlot:          keyed((*Ledger).activateSlot).from(func() Command { return &ActivateSlot{Why: MoveHostSilent} }),
		KindSizePool:          keyed((*Ledger).sizePool),
		KindFreeSlot:          keyed((*Ledger).freeSlot),
		KindCompactBatch:      keyless((*Ledger).usageBatch).from(func() Command { return &UsageBatch{Records: []Record{{Compact: true}}} }),
		KindGrantOvertime:     keyed((*Ledger).grantOvertime),
		KindSetMemo:           keyed((*Ledger).setMemo),
		KindOpenPool:          keyed((*Ledger).openPool),
		KindRebalanceSlot:     keyed((*Ledger).activateSlot).from(func() Command { return &ActivateSlot{Why: MoveSpread} }),
		KindReviseRules:       keyless((*Ledger).reviseRules),
		KindWriteOff:          keyed((*Ledger).writeOff),
		KindConfirmBatch:      keyed((*Ledger).confirmBatch),

		KindOrder:        {create: func() Command { return &Order{Command: new(Mint)} }}, // applyKeyed unwraps it
		KindGrantAccess:  keyed((*Ledger).grantAccess),
		KindRotateAccess: keyed((*Ledger).rotateAccess),
		KindRevokeAccess: keyed((*Ledger).revokeAccess),
		KindSetApprovals: keyed((*Ledger).setApprovals),
		KindSetBounds:    keyed((*Ledger).setBounds),
		KindApprove:      keyed((*Ledger).approveNothing),
		KindRefuseOrder:  keyed((*Ledger).refuseOrder),

		KindCreateSignInLink: keyed((*Ledger).createSignInLink),
		KindStartWebSession:  keyed((*Ledger).startWebSession),
		KindEndWebSessions:   keyed((*Ledger).endWebSessions),

		KindIssueInvoice:    keyed((*Ledger).issueInvoice),
		KindSuspendCustomer: keyed((*Ledger).suspendCustomer),
		KindResumeCustomer:  keyed((*Ledger).resumeCustomer),
		KindCloseCustomer:   keyed((*Ledger).closeCustomer),
		KindSetCreditLine:   keyed((*Ledger).setCreditLine),

		KindCreateInvitation: keyed((*Ledger).createInvitation),
		KindRevokeInvitation: keyed((*Ledger).revokeInvitation),
		KindJoinHost:         keyed((*Ledger).joinHost),

		KindSetPayoutAddress: keyed((*Ledger).setPayoutAddress),
		KindRequestDuePayout: keyed((*Ledger).requestDuePayout),
		KindClaimWithdrawal:  keyed((*Ledger).claimWithdrawal),
		KindCancelWithdrawal: keyed((*Ledger).cancelWithdrawal),
		KindAddReceiver:      keyed((*Ledger).addReceiver),
		KindRemoveReceiver:   keyed((*Ledger).removeReceiver),
		KindCountTestMessage: keyed((*Ledger).countTestMessage),
		KindQueueMessage:     keyed((*Ledger).queueMessage),
		KindAckMessage:       keyed((*Ledger).ackMessage),
		KindForgetCauses:     keyed((*Ledger).forgetCauses),
		KindSetModelOffer:    keyed((*Ledger).setOffer).from(func() Command { return &SetOffer{GPUPrices: new([]GPUPrice)} }),
		KindOpenModelLease:   keyed((*Ledger).openLease).from(func() Command { return &OpenLease{Cards: []string{""}} }),

		KindStartPayout:     keyed((*Ledger).startPayout),
		KindReversePayment:  keyed((*Ledger).reversePayment),
		KindSupplierDeposit: keyed((*Ledger).supplierDeposit),
		KindCancelInvoice:   keyed((*Ledger).cancelInvoice),

		KindSecondRevision:   keyless((*Ledger).secondRevision),
		KindRestrictPayouts:  keyed((*Ledger).restrictPayouts),
		KindIssueCreditNotes: keyed((*Ledger).issueInvoice).from(func() Command { return &IssueInvoice{Credits: []Credit{{}}} }),
		KindStartRecovery:    keyed((*Ledger).startRecovery),
		KindConfirmRecovery:  keyed((*Ledger).confirmRecovery),
	}
	registerExtraCommands()
}

// keyed is a command that do carries out, once per key (rule M7).
func keyed[C any, P commandPointer[C]](do func(*Ledger, P) Result) commandType {
	return commandType{
		create: func() Command { return P(new(C)) },
		keyed:  func(l *Ledger, cmd Command) Result { return do(l, cmd.(P)) },
	}
}

// keyless is a command that has no key: do refuses one.
func keyless[C any, P commandPointer[C]](do func(*Ledger, string, P) Result) commandType {
	return commandType{
		create:  func() Command { return P(new(C)) },
		keyless: func(l *Ledger, key string, cmd Command) Result { return do(l, key, cmd.(P)) },
	}
}

type commandPointer[C any] interface {
	*C
	Command
}

// in says of which kind a BookOnce of the command is.
func (t commandType) in(once CommandKind) commandType {
	t.once = once
	return t
}

// from is for a kind that shares its type with another.
func (t commandType) from(create func() Command) commandType {
	t.create = create
	return t
}

// typeOf returns what there is to know of a command; nothing of none.
func typeOf(cmd Command) *commandType {
	if cmd != nil {
		if kind := cmd.Kind(); kind <= KindLast {
			return &commands[kind]
		}
	}
	return &commands[0]
}

// NewCommand returns the least command of a kind, to read one into; nil if this
// version doesn't know the kind.
func NewCommand(kind CommandKind) Command {
	if kind > KindLast || commands[kind].create == nil {
		return nil
	}
	return commands[kind].create()
}
