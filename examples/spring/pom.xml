<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>quorate</groupId>
    <artifactId>quorate-parent</artifactId>
    <version>0.2.0</version>
    <relativePath>../../clients/java/parent</relativePath>
  </parent>
  <artifactId>prices</artifactId>

  <properties>
    <boot.version>4.1.4</boot.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>quorate</groupId>
      <artifactId>quorate-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter</artifactId>
      <version>${boot.version}</version>
    </dependency>
  </dependencies>

  <build>
    <finalName>prices</finalName>
    <plugins>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
        <version>${boot.version}</version>
        <executions>
          <execution>
            <goals>
              <goal>repackage</goal>
            </goals>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
