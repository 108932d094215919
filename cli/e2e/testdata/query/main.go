// A web server that queries the database at DATABASE_URL over one connection. It answers with the
// microseconds that the query took, and the Unix microseconds at which the database first answered on
// that connection. At /ping it answers without a query.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

var (
	mu          sync.Mutex
	conn        *pgconn.PgConn // nil: not connected
	connectedUs atomic.Int64
)

// timedConn notes when its first bytes arrive.
type timedConn struct{ net.Conn }

func (c timedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		connectedUs.CompareAndSwap(0, time.Now().UnixMicro())
	}
	return n, err
}

func connect(ctx context.Context) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return nil, err
	}
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, c net.Conn) (net.Conn, error) { return timedConn{c}, nil }
	connectedUs.Store(0)
	return pgconn.ConnectConfig(ctx, config)
}

func query(ctx context.Context) (took time.Duration, err error) {
	if conn == nil || conn.IsClosed() {
		conn, err = connect(ctx)
		if err != nil {
			return 0, err
		}
	}
	began := time.Now()
	_, err = conn.Exec(ctx, "select 1").ReadAll()
	return time.Since(began), err
}

func main() {
	http.HandleFunc("/ping", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/query", func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		took, err := query(context.Background()) // a user who leaves must not end the connection
		if err != nil {
			took, err = query(context.Background()) // as a pool does with a broken connection
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = fmt.Fprintln(w, took.Microseconds(), connectedUs.Load())
	})
	s := &http.Server{Addr: "127.0.0.1:8080", ReadHeaderTimeout: time.Minute}
	log.Fatal(s.ListenAndServe())
}
