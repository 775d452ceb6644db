// An application with the default settings of franz-go, sarama or kafka-go. The commands are described in ../../driver/applications.py.
//
//	LIBRARY=sarama application BROKER MODE
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
)

type record struct{ key, value []byte }

type library interface {
	// send hands the records to the producer, and has each of them reported.
	send(topic string, records []record)
	// consume reads the topic for good, in a group of the same name.
	consume(topic string)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func oneLine(err error) string {
	return strings.ReplaceAll(err.Error(), "\n", " ")
}

func numberOf(value []byte) uint32 {
	return binary.BigEndian.Uint32(value)
}

func reportDelivery(value []byte, err error) {
	if err != nil {
		fmt.Println("failed", numberOf(value), oneLine(err))
	} else {
		fmt.Println("delivered", numberOf(value))
	}
}

// reportRead prints the key of a tombstone as its number.
func reportRead(key, value []byte) {
	if len(value) == 0 {
		fmt.Println("read", string(key))
	} else {
		fmt.Println("read", numberOf(value))
	}
}

func reportError(err error) {
	fmt.Println("error", oneLine(err))
}

// numbered returns records with random values, which franz-go's default compression cannot shrink.
func numbered(from, count, size, keys int) []record {
	records := make([]record, count)
	for index := range records {
		value := make([]byte, size)
		must(rand.Read(value))
		binary.BigEndian.PutUint32(value, uint32(from+index))
		records[index] = record{[]byte(strconv.Itoa((from + index) % keys)), value}
	}
	return records
}

func main() {
	libraries := map[string]func(broker, mode string) library{
		"franz-go": newFranzGo,
		"sarama":   newSarama,
		"kafka-go": newKafkaGo,
	}
	client := libraries[os.Getenv("LIBRARY")](os.Args[1], os.Args[2])
	fmt.Println("done")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("done") {
		words := strings.Fields(lines.Text())
		number := func(index int) int { return must(strconv.Atoi(words[index])) }
		switch words[0] {
		case "send":
			client.send(words[1], numbered(number(2), number(3), number(4), number(5)))
		case "subscribe":
			go client.consume(words[1])
		case "commit":
			client.(kafkaGo).commit(words[1], number(2), number(3))
		default:
			log.Fatalf("unknown command %v", words)
		}
	}
}
