apiVersion: v2
name: gramme
description: A Redis-compatible cluster whose clients ride through the restart or crash of a node.
type: application
version: 0.11.0
appVersion: 0.11.0
keywords: [redis, dynamo, database, key-value]
