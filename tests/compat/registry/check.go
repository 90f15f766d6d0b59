// franz-go's client copies, configures and deletes the schemas that check.py registered.
package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"
)

func must[T any](value T, err error) T {
	expect(err == nil, err)
	return value
}

func expect(holds bool, what any) {
	if !holds {
		panic(what)
	}
}

func main() {
	ctx, client := context.Background(), must(sr.NewClient(sr.URLs("http://"+os.Getenv("REGISTRY"))))
	for _, topic := range []string{"avro", "json", "protobuf"} {
		subject, source := "go/"+topic, must(client.SchemaByVersion(ctx, topic+"-value", -1))
		expect(must(client.CreateSchema(ctx, subject, source.Schema)).ID == source.ID, "the copy's id")
		expect(must(client.LookupSchema(ctx, subject, source.Schema)).Version == 1, "the copy's version")
		expect(len(must(client.SchemaReferences(ctx, source.References[0].Subject, 1))) > 1, "the referrers")
		set := client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)[0]
		expect(set.Err == nil && client.Compatibility(ctx, subject)[0].Level == sr.CompatFull, set)
		expect(must(client.CheckCompatibility(ctx, subject, -1, source.Schema)).Is, "compatibility")
		must(client.DeleteSubject(ctx, subject, sr.SoftDelete))
		must(client.DeleteSubject(ctx, subject, sr.HardDelete))
		expect(!slices.Contains(must(client.Subjects(sr.WithParams(ctx, sr.ShowDeleted))), subject), "the delete")
		fmt.Println("ok franz-go", topic)
	}
	checkConfluent()
}
