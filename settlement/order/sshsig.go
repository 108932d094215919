package order

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"

	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// SignatureHeader carries an order's signature in a request: the cluster's id in hex, the time
// in Unix ms, and the output of `ssh-keygen -Y sign` without its armor and line breaks.
const SignatureHeader = "Joule-Signature"

// sshsig is a signature in the format of OpenSSH's PROTOCOL.sshsig.
type sshsig struct {
	Magic                     [6]byte
	Version                   uint32
	PublicKey                 []byte
	Namespace, Reserved, Hash string
	Signature                 []byte
}

var sshsigMagic = [6]byte([]byte("SSHSIG"))

// Request is a request of the API that changes something.
type Request interface {
	proto.Message
	GetKey() string
}

// Sign answers a server's demand for a signature with the value of SignatureHeader. It signs
// only if the server's command is what the request asks for.
func Sign(signer ssh.Signer, request Request, demand *joulev1.SignatureDemand) (string, error) {
	cmd, err := wire.DecodeCommand(demand.GetCommand())
	if err != nil {
		return "", fmt.Errorf("the order that the server wants signed: %w", err)
	}
	if !Matches(request, cmd) {
		return "", fmt.Errorf("the server wants another order signed than the one you gave, so nothing is signed: %s", Describe(cmd))
	}
	o := ledger.Order{By: demand.GetBy(), Command: cmd, Signature: ledger.Signature{At: ledger.Time(demand.GetUnixMs())}}
	copy(o.Signature.Cluster[:], demand.GetClusterId())
	signature, err := signer.Sign(rand.Reader, ledger.SSHSigData(o.Message(request.GetKey())))
	if err != nil {
		return "", fmt.Errorf("sign the order: %w", err)
	}
	blob := ssh.Marshal(sshsig{sshsigMagic, 1, signer.PublicKey().Marshal(), ledger.SignatureNamespace, "", "sha512", ssh.Marshal(signature)})
	return fmt.Sprintf("%x %d %s", o.Signature.Cluster, o.Signature.At, base64.StdEncoding.EncodeToString(blob)), nil
}

// ParseSignature reads the value of SignatureHeader. The ledger verifies the signature.
func ParseSignature(header string) (s ledger.Signature, err error) {
	var cluster []byte
	var encoded string
	if _, err := fmt.Sscanf(header+"\n", "%x %d %s\n", &cluster, &s.At, &encoded); err != nil || len(cluster) != len(s.Cluster) {
		return s, fmt.Errorf(`want "CLUSTER_ID UNIX_MS BASE64", got %.80q`, header)
	}
	var sig sshsig
	blob, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || ssh.Unmarshal(blob, &sig) != nil || sig.Magic != sshsigMagic || sig.Version != 1 {
		return s, fmt.Errorf("want an SSH signature of version 1 in base64, got %.40q", encoded)
	}
	if sig.Namespace != ledger.SignatureNamespace || sig.Hash != "sha512" {
		return s, fmt.Errorf("want the namespace %s and the hash sha512, got %.40q and %.40q", ledger.SignatureNamespace, sig.Namespace, sig.Hash)
	}
	key, err := ssh.ParsePublicKey(sig.PublicKey)
	if err != nil {
		return s, err
	}
	public, err := Ed25519(key)
	if err != nil {
		return s, err
	}
	var inner ssh.Signature
	if ssh.Unmarshal(sig.Signature, &inner) != nil || len(inner.Blob) != len(s.Bytes) {
		return s, errors.New("the signature is not one of Ed25519")
	}
	s.Cluster, s.PublicKey, s.Bytes = ledger.ClusterID(cluster), [32]byte(public), [64]byte(inner.Blob)
	return s, nil
}

// Ed25519 returns the bytes of an SSH key as the ledger keeps them.
func Ed25519(key ssh.PublicKey) (ed25519.PublicKey, error) {
	if key.Type() != ssh.KeyAlgoED25519 {
		return nil, fmt.Errorf("want a key of type %s, got %s", ssh.KeyAlgoED25519, key.Type())
	}
	encoded := key.Marshal()
	return encoded[len(encoded)-ed25519.PublicKeySize:], nil
}

// Fingerprint returns a key's fingerprint as `ssh-keygen -l` prints it, or "" for no key.
func Fingerprint(public []byte) string {
	key, err := ssh.NewPublicKey(ed25519.PublicKey(public))
	if err != nil {
		return ""
	}
	return ssh.FingerprintSHA256(key)
}
