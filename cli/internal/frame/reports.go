package frame

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/settlement/money"
)

// AuditReport is what an audit of a journal found.
type AuditReport struct {
	Dir        string `json:"dir"`
	Blocks     uint64 `json:"blocks"`
	Commands   uint64 `json:"commands"`
	Entries    uint64 `json:"entries"`
	Transfers  uint64 `json:"transfers"`
	Leases     uint64 `json:"leases"`
	Records    uint64 `json:"records"`
	FromUnixMs int64  `json:"from_unix_ms"` // of the first block; 0: none
	ToUnixMs   int64  `json:"to_unix_ms"`   // of the last block; 0: none
	Digest     string `json:"digest"`       // hex
	// Each block's digest proves all blocks up to it, by one of these functions.
	SHA256Blocks uint64         `json:"sha256_blocks"`
	BLAKE3Blocks uint64         `json:"blake3_blocks"`
	Note         string         `json:"note"` // about what is no fault
	Checks       []AuditCheck   `json:"checks"`
	Accounts     []AuditAccount `json:"accounts"`
	Findings     []AuditFinding `json:"findings"`

	Orders    uint64         `json:"orders"`
	Signers   []AuditSigner  `json:"signers"`
	Forged    uint64         `json:"forged"`
	Forgeries []AuditForgery `json:"forgeries"` // the first 100

	Log   string `json:"log"` // of receipts, as the journal gives it
	Seals uint64 `json:"seals"`
	Root  string `json:"root"` // base64
	// CheckSigned adds a finding unless the journal gives the root of a receipt or a checkpoint. It may be nil.
	CheckSigned func(name string, text []byte) error `json:"-"`
}

// AuditSigner is an SSH key with the number of orders and approvals that it signed.
type AuditSigner struct {
	Name      string `json:"name"`
	Key       string `json:"key"`
	Orders    uint64 `json:"orders"`
	Approvals uint64 `json:"approvals"`
}

// AuditForgery is a command that the ledger refused for lack of a valid signature.
type AuditForgery struct {
	BlockSeq uint64 `json:"block_seq"`
	By       string `json:"by"`
	Text     string `json:"text"`
	Refusal  string `json:"refusal"`
}

// AuditCheck is one rule, on how many things it was checked, and how many of
// them break it.
type AuditCheck struct {
	Name     string `json:"name"`
	Checked  uint64 `json:"checked"`
	Findings uint64 `json:"findings"`
	Stopped  string `json:"stopped"` // why not everything was checked; "": it was
}

// AuditAccount is a balance as the transfers make it.
type AuditAccount struct {
	Name     string
	Currency money.Currency
	Balance  int64 // in 10⁻⁹
}

// MarshalJSON implements json.Marshaler: the unit is in the balance's name.
func (a AuditAccount) MarshalJSON() ([]byte, error) {
	name, err := render.AppendString(nil, a.Name)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, `{"name":%s,"currency":%q,"balance_%s":%d}`, name, a.Currency, a.Currency.Suffix(), a.Balance), nil
}

// AuditFinding is one fault; 0 in BlockSeq or EntrySeq means none in
// particular.
type AuditFinding struct {
	Check    string `json:"check"`
	BlockSeq uint64 `json:"block_seq"`
	EntrySeq uint64 `json:"entry_seq"`
	Text     string `json:"text"`
}

// Backup is what a backup says of itself.
type Backup struct {
	Created      string `json:"created"`
	Server       string `json:"server"`
	Address      string `json:"address,omitempty"`
	Program      string `json:"program"`
	Block        uint64 `json:"block"`
	Digest       string `json:"digest"`
	Entries      uint64 `json:"entries"`
	LedgerUnixMs int64  `json:"ledger_unix_ms"`
	Accounts     uint32 `json:"accounts"`
	Leases       uint64 `json:"leases"`
	Verified     bool   `json:"verified"`
	NomadBytes   int64  `json:"nomad_bytes,omitempty"`
	NomadError   string `json:"nomad_error,omitempty"`

	SettingsBytes int64  `json:"settings_bytes,omitempty"`
	SettingsError string `json:"settings_error,omitempty"`
}

// BackupSource is a backup's file, or a directory or bucket with backups.
type BackupSource struct {
	Place                            string
	AccessKey, SecretKeyFile, Region string // of a bucket
	RecoveryKey                      string // of the region whose backups count; "": any
}

// Recovery is what a recovery from the loss of a majority did.
type Recovery struct {
	Server string   `json:"server"`
	Peers  []string `json:"peers"`
	Block  uint64   `json:"block"`
	Digest string   `json:"digest"`

	LostAfterUnixMs int64 `json:"lost_after_unix_ms,omitempty"`
}

// DoctorReport is what was found on a host.
type DoctorReport struct {
	Config   string          `json:"config"`
	Host     string          `json:"host"` // "" where the configuration can't be read
	Findings []DoctorFinding `json:"findings"`
	Steps    []string        `json:"steps,omitempty"` // what is left to do before the host earns, in order
	// Unknown is why the host may not be ready, even without a failure.
	Unknown string `json:"unknown,omitempty"`
	// Paused says until when its owner has the machine.
	Paused string `json:"paused,omitempty"`
}

// DoctorFinding is what one check found.
type DoctorFinding struct {
	Area   string `json:"area"`
	Check  string `json:"check"`
	Status string `json:"status"` // "ok", "none", "warn", "fail"
	Found  string `json:"found"`
	Advice string `json:"advice"` // "" where there is nothing to do
}

// Certificate is a certificate that was made.
type Certificate struct {
	CertFile string    `json:"cert_file"`
	KeyFile  string    `json:"key_file"`
	NotAfter time.Time `json:"not_after"`
	DNS      []string  `json:"dns,omitempty"`
	IPs      []string  `json:"ips,omitempty"`
}
