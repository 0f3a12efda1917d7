// Command guestserver runs in the guests of BenchmarkVMNetwork. A request is the size of the response, and any data. The
// response follows the end of the request.
package main

import (
	"encoding/binary"
	"io"
	"log"
	"net"
	"os"
)

func main() {
	l, err := net.Listen("tcp4", os.Args[1])
	for err == nil {
		var conn net.Conn
		if conn, err = l.Accept(); err == nil {
			go serve(conn)
		}
	}
	log.Fatal(err)
}

var zeros [64 << 10]byte

func serve(conn net.Conn) {
	defer conn.Close()
	var left int64
	err := binary.Read(conn, binary.BigEndian, &left)
	if err == nil {
		_, err = io.Copy(io.Discard, conn)
	}
	for ; left > 0 && err == nil; left -= int64(len(zeros)) {
		_, err = conn.Write(zeros[:min(left, int64(len(zeros)))])
	}
}
