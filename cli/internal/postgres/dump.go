package postgres

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Import loads a dump into the apps' database. It changes nothing unless all of the dump loads.
func (d *Database) Import(ctx context.Context, file io.Reader) error {
	if err := d.checkSupervised(ctx); err != nil {
		return err
	}
	if err := d.Prepare(ctx); err != nil {
		return err
	}
	sent, send := io.Pipe()
	defer func() { _ = sent.Close() }() // which ends the goroutine
	unreadable := make(chan error, 1)
	go func() {
		// Without the end of the gzip stream, the member rolls the import back.
		unreadable <- compressDump(send, file)
		_ = send.Close()
	}()
	var leftOut strings.Builder
	err := d.stream(ctx, sent, &leftOut, "import")
	for line := range strings.Lines(leftOut.String()) {
		d.Say(strings.TrimSpace(line))
	}
	failure, refused := errors.AsType[*commandFailure](err)
	if !refused {
		return err
	}
	select {
	case readErr := <-unreadable:
		if readErr != nil {
			return fmt.Errorf("nothing was imported: the dump can't be read: %w", readErr)
		}
	default:
	}
	return fmt.Errorf("nothing was imported: %s", failure.messages)
}

// compressDump writes a dump in gzip. The file may be in gzip itself, and SQL may be in UTF-16 or have a byte order mark.
func compressDump(to io.Writer, file io.Reader) error {
	buffered := bufio.NewReader(file)
	var dump io.Reader = buffered
	magic, _ := buffered.Peek(2) // the next read repeats any error
	if bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		decompressed, err := gzip.NewReader(buffered)
		if err != nil {
			return err
		}
		dump = decompressed
	}
	compressed, err := gzip.NewWriterLevel(to, gzip.BestSpeed)
	if err != nil {
		return err
	}
	if _, err := io.Copy(compressed, transform.NewReader(dump, unicode.BOMOverride(transform.Nop))); err != nil {
		return err
	}
	return compressed.Close()
}

// Export writes the apps' database as SQL, without owners and privileges.
func (d *Database) Export(ctx context.Context, to io.Writer) error {
	if err := d.checkSupervised(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	received, receive := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = receive.CloseWithError(d.stream(ctx, bytes.NewReader(nil), receive, "export")) // it returns nil
	}()
	dump, err := gzip.NewReader(received)
	if err == nil {
		_, err = io.Copy(to, dump)
	}
	cancel()
	_ = received.Close() // it returns nil
	<-ended
	if err != nil {
		return fmt.Errorf("the export is incomplete: %w", err)
	}
	return nil
}
