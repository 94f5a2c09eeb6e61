// Package postgres connects the index to PostgreSQL. It is separate from package sqlindex so that the unit tests of
// applications, which import that package through apptest, do not compile pgx.
package postgres

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

// Driver implements sqlindex.PostgresDriver with pgx.
type Driver struct{}

// Open implements sqlindex.PostgresDriver.
func (Driver) Open(url, session string) (name string, writer, reader *sql.DB, err error) {
	cfg, err := pgx.ParseConfig(url)
	if err != nil {
		return "", nil, nil, err
	}
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = 5 * time.Second
	}
	reader = stdlib.OpenDB(*cfg.Copy())
	cfg.RuntimeParams["application_name"] = session
	return fmt.Sprintf("%s on %s:%d", cfg.Database, cfg.Host, cfg.Port), stdlib.OpenDB(*cfg), reader, nil
}

// Copy implements sqlindex.PostgresDriver.
func (Driver) Copy(ctx context.Context, conn *sql.Conn, statement string, input []byte) error {
	return conn.Raw(func(conn any) error {
		_, err := conn.(*stdlib.Conn).Conn().PgConn().CopyFrom(ctx, bytes.NewReader(input), statement)
		return err
	})
}
