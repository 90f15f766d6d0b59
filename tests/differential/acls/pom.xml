<?xml version="1.0" encoding="UTF-8"?>
<!-- Kafka's StandardAuthorizer and what it needs to run: for `cargo xtask acls`, never shipped. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>odeon</groupId>
  <artifactId>differential-acls</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-metadata</artifactId>
      <version>4.3.1</version>
    </dependency>
  </dependencies>
</project>
