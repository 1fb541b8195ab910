apiVersion: v2
name: disque
description: A distributed job queue server that speaks the Redis protocol
type: application
version: 0.14.0
appVersion: 0.14.0
keywords: [queue, jobs, redis]
