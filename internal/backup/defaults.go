package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// DefaultsFile holds the engine.Defaults of the source until a Log opens the backup. A standalone
// checkpoint has it too.
const DefaultsFile = "DEFAULTS"

// WriteDefaults stores d in the backup in dir, durably.
func WriteDefaults(fsys db.FS, dir string, d engine.Defaults) error {
	data, err := json.MarshalIndent(d, "", "\t")
	if err != nil {
		return err
	}
	return writeFile(fsys, dir, DefaultsFile, append(data, '\n'))
}

// ReadDefaults returns nil if dir has no DefaultsFile.
func ReadDefaults(fsys db.FS, dir string) (*engine.Defaults, error) {
	path := fsys.PathJoin(dir, DefaultsFile)
	f, err := fsys.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	d := new(engine.Defaults)
	if err := json.Unmarshal(data, d); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", storetype.ErrCorrupt, path, err)
	}
	return d, nil
}

// writeFile creates or replaces a file, durably.
func writeFile(fsys db.FS, dir, name string, data []byte) error {
	f, err := fsys.Create(fsys.PathJoin(dir, name), "backup")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close(), diskfs.SyncDir(fsys, dir))
}
