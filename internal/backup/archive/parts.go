package archive

import "fmt"

// A bucket cannot continue a broken upload. On a link that breaks before a file is across, the file is therefore stored
// in parts, each an object of its own.

// partStart is an offset in a file, which it names by withoutSum.
type partStart struct {
	file string
	at   int64
}

// parsePart parses the file.suffix of a part.
func parsePart(suffix string) (start partStart, size int64, ok bool) {
	start.file = withoutSum(suffix)
	_, err := fmt.Sscanf(suffix[len(start.file):], "%d_%d_", &start.at, &size)
	return start, size, err == nil && size > 0
}

// storedPart is the size, checksum, epoch and copy of a part. A manifest can have thousands, and crosses the same link.
type storedPart [4]int64

// part returns a range of a file, without an object.
func (f *file) part(at, size int64) file {
	return file{fileKey: fileKey{Path: f.Path, Size: size}, at: at, of: f.Size}
}

func (f *file) addPart(p *file) {
	f.Parts = append(f.Parts, storedPart{p.Size, int64(p.Sum), int64(p.Epoch), int64(p.Copy)})
}

// objects returns the parts of a file, or else the file.
func (f *file) objects() []file {
	if len(f.Parts) == 0 {
		return []file{*f}
	}
	parts, at := make([]file, len(f.Parts)), int64(0)
	for i, stored := range f.Parts {
		p := f.part(at, stored[0])
		p.Sum, p.Epoch, p.Copy = uint32(stored[1]), uint64(stored[2]), int(stored[3])
		parts[i], at = p, at+p.Size
	}
	return parts
}

// objectAt returns the object that has a byte of the file. ok is false if the parts lack it.
func (f *file) objectAt(offset int64) (_ file, ok bool) {
	for _, o := range f.objects() {
		if o.at <= offset && offset < o.at+o.Size {
			return o, true
		}
	}
	return file{}, false
}

// objects returns those of all files.
func (m *manifest) objects() (all []file) {
	for i := range m.Files {
		all = append(all, m.Files[i].objects()...)
	}
	return all
}
