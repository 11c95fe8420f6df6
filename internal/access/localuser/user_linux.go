package localuser

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// errClosed is the result for a socket that no process holds. The kernel reports root as the user of a closed socket,
// so a client could pass for root by sending its request and closing at once.
var errClosed = fmt.Errorf("no process holds the other end: %w", net.ErrClosed)

// userAt returns the user of the TCP socket at the address from that is connected to the address to.
// The error never matches errors.ErrUnsupported.
func userAt(from, to string) (uint32, error) {
	src, srcErr := parse(from)
	dst, dstErr := parse(to)
	if err := cmp.Or(srcErr, dstErr); err != nil {
		return 0, err
	}
	uid, err := query(src, dst)
	if err == nil || errors.Is(err, errClosed) {
		return uid, err
	}
	// A sandbox may forbid netlink, and a kernel without the module tcp_diag responds that no socket exists.
	return scanTables(src, dst)
}

// parse returns an address as its packets have it: IPv4 is not mapped to IPv6.
func parse(addr string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(addr)
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()), err
}

func mapped(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom16(a.Addr().As16()), a.Port())
}

// socketID is inet_diag_sockid of sock_diag(7).
type socketID struct {
	SrcPort, DstPort [2]byte
	Src, Dst         [16]byte
	Interface        uint32
	Cookie           uint64
}

// diagRequest is a netlink message with an inet_diag_req_v2.
type diagRequest struct {
	Header                          unix.NlMsghdr
	Family, Protocol, Extensions, _ uint8
	States                          uint32
	ID                              socketID
}

// diagResponse is a netlink message with an inet_diag_msg.
type diagResponse struct {
	Header                                     unix.NlMsghdr
	Family, State, Timer, Retransmits          uint8
	ID                                         socketID
	Expires, ReadQueue, WriteQueue, UID, Inode uint32
}

// query asks the kernel for one socket, at a cost that does not depend on the number of connections.
func query(src, dst netip.AddrPort) (uint32, error) {
	const noCookie = 1<<64 - 1
	req := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, ID: socketID{Cookie: noCookie}}
	if src.Addr().Is4() {
		req.Family = unix.AF_INET
	}
	req.Header = unix.NlMsghdr{Len: uint32(binary.Size(req)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(req.ID.SrcPort[:], src.Port())
	binary.BigEndian.PutUint16(req.ID.DstPort[:], dst.Port())
	copy(req.ID.Src[:], src.Addr().AsSlice())
	copy(req.ID.Dst[:], dst.Addr().AsSlice())

	// The kernel responds during the write, so the read does not wait.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	kernel := os.NewFile(uintptr(fd), "netlink")
	defer kernel.Close()
	if err := binary.Write(kernel, binary.NativeEndian, req); err != nil {
		return 0, err
	}
	var resp diagResponse
	switch err := binary.Read(kernel, binary.NativeEndian, &resp); {
	case err != nil:
		return 0, err
	case resp.Header.Type != unix.SOCK_DIAG_BY_FAMILY:
		return 0, errors.New("the kernel has not found the socket")
	case resp.Inode == 0, resp.ID.DstPort != req.ID.DstPort: // without the connection, the kernel reports a listener at src
		return 0, errClosed
	}
	return resp.UID, nil
}

// scanTables is query at a cost that grows with the number of connections.
func scanTables(src, dst netip.AddrPort) (uint32, error) {
	uid, err4 := scan("/proc/net/tcp", src, dst)
	if err4 == nil {
		return uid, nil
	}
	// This table also has the IPv6 sockets that reach IPv4 addresses, as those of Java do.
	uid, err6 := scan("/proc/net/tcp6", mapped(src), mapped(dst))
	if err6 != nil {
		return 0, fmt.Errorf("%v; %v", err4, err6)
	}
	return uid, nil
}

// scan looks for the socket in a table of /proc.
func scan(table string, src, dst netip.AddrPort) (uint32, error) {
	const uidColumn, inodeColumn = 7, 9
	f, err := os.Open(table)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	addresses := fmt.Sprintf(": %s %s ", tableForm(src), tableForm(dst))
	rows := bufio.NewScanner(f)
	for rows.Scan() {
		if !strings.Contains(rows.Text(), addresses) {
			continue
		}
		columns := strings.Fields(rows.Text())
		if len(columns) > inodeColumn && columns[inodeColumn] != "0" {
			uid, err := strconv.ParseUint(columns[uidColumn], 10, 32)
			return uint32(uid), err
		}
	}
	return 0, cmp.Or(rows.Err(), fmt.Errorf("%s has no such open socket", table))
}

// tableForm returns an address as /proc prints it: in hexadecimal words of the machine's byte order.
func tableForm(a netip.AddrPort) (text string) {
	for word := range slices.Chunk(a.Addr().AsSlice(), 4) {
		text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(word))
	}
	return fmt.Sprintf("%s:%04X", text, a.Port())
}
