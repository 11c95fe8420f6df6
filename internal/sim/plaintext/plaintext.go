// Package plaintext searches the files of a store for text. Pebble compresses the blocks of sstables and blob files, so
// bytes.Contains would miss most of it, and a test that expects to find nothing would always pass.
//
// The search finds blocks by their checksums, and needs neither a file's name nor its index. It therefore also sees
// hidden entries, obsolete files and incomplete ones.
package plaintext

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"iter"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable/block"
)

// Of returns the bytes of a file, followed by the content of its compressed blocks.
func Of(file []byte) []byte {
	text := slices.Clip(file)
	for _, content := range compressedBlocks(file) {
		text = append(text, content...)
	}
	return text
}

// Contains reports whether a file has the text.
func Contains(file, text []byte) bool { return Locate(file, text) >= 0 }

// Locate returns the offset of a byte of the file on which the text depends, or -1 if the file does not have the text.
func Locate(file, text []byte) int {
	if at := bytes.Index(file, text); at >= 0 {
		return at + len(text)/2
	}
	for middle, content := range compressedBlocks(file) {
		if bytes.Contains(content, text) {
			return middle
		}
	}
	return -1
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// compressedBlocks yields the offset of the middle of each compressed block, and its content. The blocks follow each other
// from the start of the file. Each ends with a byte for its codec, and the checksum of all that.
func compressedBlocks(file []byte) iter.Seq2[int, []byte] {
	const checksumBytes = 4
	return func(yield func(int, []byte) bool) {
		start, crc := 0, ^uint32(0)
		for i := 0; i+checksumBytes < len(file); i++ {
			crc = castagnoli[byte(crc)^file[i]] ^ crc>>8
			if masked(^crc) != binary.LittleEndian.Uint32(file[i+1:]) {
				continue
			}
			codec := block.CompressionIndicator(file[i])
			isBlock := codec <= block.MinLZCompressionIndicator // another file can have such a checksum by chance
			if !isBlock {
				continue
			}
			if codec != block.NoCompressionIndicator && !yield((start+i)/2, decompress(codec, file[start:i])) {
				return
			}
			i += checksumBytes
			start, crc = i+1, ^uint32(0)
		}
	}
}

// masked returns a CRC-32C as Pebble stores it.
func masked(crc uint32) uint32 { return (crc>>15 | crc<<17) + 0xa282ead8 }

func decompress(codec block.CompressionIndicator, stored []byte) []byte {
	n, err := block.DecompressedLen(codec, stored)
	content := make([]byte, max(n, 0))
	if err == nil {
		err = block.DecompressInto(codec, stored, content)
	}
	if err != nil {
		panic(fmt.Sprintf("plaintext: a block with a valid checksum cannot be decompressed: %v", err))
	}
	return content
}
