package bench

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"sync"
)

const (
	// sqliteStreamOptions has a cache of 64 MiB, which equals leat's block cache and tail cache together.
	sqliteStreamOptions = "?_journal=WAL&_sync=FULL&_cache_size=-65536&_mutex=no"
	// sqliteFillOptions speeds up the fill, and does not affect the pages that it leaves.
	sqliteFillOptions = "?_journal=OFF&_sync=OFF&_cache_size=-1048576&_mutex=no"

	// sqliteStreamSchema lets the write-ahead log grow to 64 MiB between checkpoints, like leat's memtables. The default is 4 MiB.
	sqliteStreamSchema = `PRAGMA wal_autocheckpoint = 16384;
		CREATE TABLE IF NOT EXISTS events (
			stream TEXT NOT NULL, version INTEGER NOT NULL, value BLOB NOT NULL, PRIMARY KEY (stream, version)
		) WITHOUT ROWID`

	// sqliteAppend inserts nothing unless the stream is at version ?2. A stream that is ahead violates the primary key.
	// For a stream that is behind, the new version is NULL.
	sqliteAppend = `INSERT OR IGNORE INTO events
		VALUES (?1, iif(?2 = 0, 1, (SELECT version + 1 FROM events WHERE stream = ?1 AND version = ?2)), ?3)`
	sqliteRead = `SELECT value FROM events WHERE stream = ?1 ORDER BY version`
)

// sqliteStreams has one connection. SQLite allows one writer, and callers that queue in Go avoid the sleeps of its busy handler.
type sqliteStreams struct {
	db   *sql.DB
	conn *sql.Conn

	begin, commit, insert, query *sql.Stmt

	requests  chan sqliteRequest // closed by Close
	committer sync.WaitGroup
}

var _ streamStore = (*sqliteStreams)(nil)

// sqliteRequest is an append that waits for a group commit.
type sqliteRequest struct {
	event streamEvent
	done  chan error // gets one result, and is never closed
}

func openSQLiteStreams(cfg streamConfig) (streamStore, error) {
	options := sqliteStreamOptions
	if cfg.Filling {
		options = sqliteFillOptions
	}
	db, err := sql.Open("sqlite3", filepath.Join(cfg.Dir, "streams.db")+options)
	if err != nil {
		return nil, err
	}
	conn, err := db.Conn(context.Background())
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	s := &sqliteStreams{db: db, conn: conn, requests: make(chan sqliteRequest, eventCallers)}
	if err := s.prepare(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.committer.Go(s.commitGroups)
	return s, nil
}

func (s *sqliteStreams) prepare() error {
	ctx := context.Background()
	_, err := s.conn.ExecContext(ctx, sqliteStreamSchema)
	if err != nil {
		return err
	}
	statements := map[string]**sql.Stmt{"BEGIN IMMEDIATE": &s.begin, "COMMIT": &s.commit, sqliteAppend: &s.insert, sqliteRead: &s.query}
	for text, statement := range statements {
		*statement, err = s.conn.PrepareContext(ctx, text)
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *sqliteStreams) load(events []streamEvent) (err error) {
	if _, err := s.begin.Exec(); err != nil {
		return err
	}
	for i, e := range events {
		events[i].position, err = s.append(e)
		if err != nil {
			return err
		}
	}
	_, err = s.commit.Exec()
	return err
}

// append is a transaction of its own, unless one has begun.
func (s *sqliteStreams) append(e streamEvent) (int64, error) {
	result, err := s.insert.Exec(e.key, e.position, e.value)
	if err != nil {
		return 0, err
	}
	inserted, err := result.RowsAffected()
	if err == nil && inserted == 0 {
		return 0, errStreamMoved
	}
	return e.position + 1, err
}

// appendInGroup is like append, but shares a transaction with the other waiting callers.
func (s *sqliteStreams) appendInGroup(e streamEvent) (int64, error) {
	done := make(chan error, 1)
	s.requests <- sqliteRequest{e, done}
	return e.position + 1, <-done
}

func (s *sqliteStreams) commitGroups() {
	for first := range s.requests {
		group := []sqliteRequest{first}
		results := make([]error, 0, eventCallers)
		_, err := s.begin.Exec()
		// Callers that arrive during the inserts join the group. Each has one request at a time, so the group ends.
		for i := 0; i < len(group); i++ {
			result := err
			if err == nil {
				_, result = s.append(group[i].event)
			}
			results = append(results, result)
			for len(s.requests) > 0 {
				group = append(group, <-s.requests)
			}
		}
		if err == nil {
			_, err = s.commit.Exec()
		}
		for i, r := range group {
			r.done <- errors.Join(results[i], err)
		}
	}
}

func (s *sqliteStreams) read(key string, visit func([]byte)) error {
	rows, err := s.query.Query(key)
	if err != nil {
		return err
	}
	defer rows.Close()
	var value sql.RawBytes
	for rows.Next() {
		if err := rows.Scan(&value); err != nil {
			return err
		}
		visit(value)
	}
	return rows.Err()
}

func (s *sqliteStreams) Close() error {
	close(s.requests)
	s.committer.Wait()
	var errs []error
	for _, statement := range []*sql.Stmt{s.begin, s.commit, s.insert, s.query} {
		if statement != nil {
			errs = append(errs, statement.Close())
		}
	}
	return errors.Join(errors.Join(errs...), s.conn.Close(), s.db.Close())
}
