<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>quorate</groupId>
    <artifactId>quorate-parent</artifactId>
    <version>0.2.0</version>
    <relativePath>../../clients/java/parent</relativePath>
  </parent>
  <artifactId>hazelcast-comparison</artifactId>

  <dependencies>
    <dependency>
      <groupId>quorate</groupId>
      <artifactId>quorate-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>com.hazelcast</groupId>
      <artifactId>hazelcast</artifactId>
      <version>5.7.0</version>
    </dependency>
  </dependencies>
</project>
