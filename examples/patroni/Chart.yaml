apiVersion: v2
name: patroni
description: PostgreSQL with synchronous replication and automatic failover
version: 0.1.0
