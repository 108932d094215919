package ledger

import (
	"crypto/ed25519"
	"crypto/sha512"
	"encoding/binary"
	"fmt"
)

// SignatureNamespace is the SSHSIG namespace of orders, as in `ssh-keygen -Y sign -n`. It
// keeps signatures of commits or logins by the same key from passing as orders.
const SignatureNamespace = "joule-order@1"

// SignatureAgeMsMax is how far a signature's time may be from the ledger's. A signed order that
// was refused stays in the journal with its key unused, and must not be usable much later.
const SignatureAgeMsMax = 10 * 60_000

// ClusterID tells clusters apart in signatures. The ledger derives it when the first person
// is added.
type ClusterID [16]byte

// Signature is a person's signature of an order. The zero value is none.
type Signature struct {
	Cluster   ClusterID
	At        Time // the ledger's time when it was signed
	PublicKey [32]byte
	Bytes     [64]byte // Ed25519, of SSHSigData(Order.Message(key))
}

// Fields implements Lister.
func (s *Signature) Fields(f *Fields) {
	signed, at := *s != Signature{}, f.offset()
	f.Bool("signed", &signed)
	if !signed {
		if f.In != nil {
			*s = Signature{}
		}
		return
	}
	f.Raw("cluster", s.Cluster[:])
	Num(f, "at", &s.At)
	f.Raw("public_key", s.PublicKey[:])
	f.Raw("signature", s.Bytes[:])
	if *s == (Signature{}) {
		f.fail("signed", at, "must be 0 without a signature")
	}
}

// Signed reports whether the order carries a signature, valid or not.
func (o *Order) Signed() bool { return o.Signature != Signature{} }

// Message returns the text that a person signs for an order under an idempotency key.
// A key serves once (rule M7), so the signature can't be replayed.
func (o *Order) Message(key string) []byte {
	return fmt.Appendf(nil, "cluster %x\nby %s\nat %d\nkey %x\ncommand %x\n", o.Signature.Cluster, o.By, o.Signature.At, key, encodeCommand(o.Command))
}

// SSHSigData returns the bytes that an SSH key signs for a message, as OpenSSH's
// PROTOCOL.sshsig defines them.
func SSHSigData(message []byte) []byte {
	hash := sha512.Sum512(message)
	data := []byte("SSHSIG")
	for _, field := range []string{SignatureNamespace, "", "sha512", string(hash[:])} {
		data = append(binary.BigEndian.AppendUint32(data, uint32(len(field))), field...)
	}
	return data
}

// checkSignature checks that the order was signed by the present key of the person that
// it names, for this cluster, lately (rule O3).
func (l *Ledger) checkSignature(now Time, key string, o *Order) Result {
	p, _ := l.Person(o.By)
	switch s := &o.Signature; {
	case !p.HasKey():
		return refuse(CodeSignature, "this order must be signed, and %q has no SSH key in the ledger", o.By)
	case !o.Signed():
		return refuse(CodeSignature, "this order must be signed with the SSH key of %q", o.By)
	case s.PublicKey != p.PublicKey:
		return refuse(CodeSignature, "the signature is by another key than that of %q", o.By)
	case s.Cluster != l.controls.Cluster:
		return refuse(CodeSignature, "the signature is for cluster %x, and this is cluster %x", s.Cluster, l.controls.Cluster)
	case !ed25519.Verify(p.PublicKey[:], SSHSigData(o.Message(key)), s.Bytes[:]):
		return refuse(CodeSignature, "the signature of %q is for other values, or for another idempotency key", o.By)
	case s.At < now-SignatureAgeMsMax || s.At > later(now, SignatureAgeMsMax):
		return refuse(CodeSignature, "the signature's time, %d, is more than %s from the ledger's, %d: sign again", s.At, span(SignatureAgeMsMax), now)
	}
	return Result{}
}
