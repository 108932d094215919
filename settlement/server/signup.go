package server

import (
	"context"
	"encoding/hex"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/signup"
	"github.com/joulecloud/joule/settlement/ledger"
)

// SignUps returns what creates the accounts of those who sign up. namespaceTaken asks Nomad.
func (s *Server) SignUps(namespaceTaken func(context.Context, string) (bool, error)) signup.Accounts {
	return signUps{s, namespaceTaken}
}

type signUps struct {
	*Server
	namespaceTaken func(context.Context, string) (bool, error)
}

// signUpGiver is the name of sign-ups in the audit log.
var signUpGiver = access.Identity{Name: "sign-up", Role: access.Operator}

func (s signUps) CanSignUp(ctx context.Context, name string) error {
	if err := s.checkFree(ctx, name); err != nil {
		return connectError(ctx, s.log, err)
	}
	return nil
}

func (s signUps) checkFree(ctx context.Context, name string) error {
	var taken, signed bool
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		_, customer := l.Customer(name)
		_, namespace := l.CustomerOfNamespace(name)
		_, person := l.Person(name)
		taken, signed = customer || namespace || person, l.Controls().Approvals.Signed
		return nil
	})
	if err != nil {
		return err
	}
	if signed {
		return forbidden("this cluster gives access only with an operator's signature: ask for an invitation")
	}
	for _, id := range append(s.outsideLedger(), local) {
		taken = taken || id.Name == name
	}
	// A namespace that Nomad has already is somebody else's, and the new customer would get all that is in it.
	inNomad, err := s.namespaceTaken(ctx, name)
	if err != nil {
		return refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "no account can be created just now: try again later")
	}
	if taken || inNomad {
		return refuse(joulev1.ErrorReason_ERROR_REASON_EXISTS, "name: %q is taken", name)
	}
	return nil
}

func (s signUps) SignUp(ctx context.Context, key, name string) (token string, waits bool, _ error) {
	token, err := s.create(context.WithValue(ctx, callerKey{}, caller{id: signUpGiver, key: "sign-up"}), key, name)
	if err == nil {
		return token, false, nil
	}
	switch reason, _ := classify(err); reason {
	case joulev1.ErrorReason_ERROR_REASON_WAITING:
		return token, true, nil
	case joulev1.ErrorReason_ERROR_REASON_CONFLICT:
		err = refuse(joulev1.ErrorReason_ERROR_REASON_EXISTS, "this link was used: if you have lost your login, ask the operator")
	}
	return "", false, connectError(ctx, s.log, err)
}

func (s signUps) create(ctx context.Context, key, name string) (token string, _ error) {
	var exists bool
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error { _, exists = l.Customer(name); return nil }); err != nil {
		return "", err
	}
	if !exists { // otherwise the ledger tells by the key whether this link has created it
		if err := s.checkFree(ctx, name); err != nil {
			return "", err
		}
	}
	if _, err := s.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: "customer-" + key, Name: name, Namespace: name}); err != nil {
		return "", err
	}
	token, entry, err := access.New(name, access.Customer, name)
	if err != nil {
		return "", err
	}
	hash, err := hex.DecodeString(entry.SHA256)
	if err != nil {
		return "", err
	}
	_, err = s.GrantAccess(ctx, &joulev1.GrantAccessRequest{Key: "access-" + key, Name: name, Role: "customer", Subject: name, Credentials: &joulev1.Credentials{TokenSha256: hash}})
	return token, err
}
