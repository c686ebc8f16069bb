/**
 * Runs SeaweedFS as a real S3 server on loopback. Clients reach it through an HTTP proxy, which stands in for a
 * provider's wildcard DNS record, so that `BUCKET.s3.test` needs no entry in /etc/hosts.
 */
import { createServer, request } from 'node:http'
import { join } from 'node:path'
import { CreateBucketCommand, PutObjectCommand, S3Client } from '@aws-sdk/client-s3'
import { execa } from 'execa'
import { freePort, listenOnLoopback } from '../machines/free-port.ts'
import { until } from '../machines/until.ts'
import { S3_KEYS, S3_REGION } from './signature.ts'

export const S3_DOMAIN = 's3.test'

export interface RealS3 extends AsyncDisposable {
  /** The environment with which a client reaches {@link S3_DOMAIN} and its subdomains. */
  readonly env: Readonly<Record<string, string>>
  /** Stores an object in the bucket, without muster's code. */
  put(key: string, body?: Uint8Array): Promise<unknown>
}

export async function startSeaweedFs(program: string, directory: string, bucket: string): Promise<RealS3> {
  await using stack = new AsyncDisposableStack()
  const port = await freePort()
  const flags = [
    `-dir=${directory}`,
    '-ip=127.0.0.1',
    '-master.telemetry=false',
    '-master.volumeSizeLimitMB=64',
  ]
  flags.push('-s3', `-s3.port=${port}`, `-s3.port.grpc=${await freePort()}`, '-s3.port.iceberg=0')
  flags.push(`-s3.domainName=${S3_DOMAIN}`, '-volume.max=32', `-s3.localSocket=${join(directory, 's3.sock')}`)
  for (const part of ['master', 'volume', 'filer'])
    flags.push(`-${part}.port=${await freePort()}`, `-${part}.port.grpc=${await freePort()}`)
  const server = execa(program, ['server', ...flags], {
    cwd: directory,
    env: { AWS_ACCESS_KEY_ID: S3_KEYS.id, AWS_SECRET_ACCESS_KEY: S3_KEYS.secret },
    stdio: 'ignore',
    reject: false,
  })
  stack.defer(async () => {
    server.kill('SIGKILL')
    await server
  })
  const client = new S3Client({
    endpoint: `http://127.0.0.1:${port}`,
    forcePathStyle: true,
    region: S3_REGION,
    credentials: { accessKeyId: S3_KEYS.id, secretAccessKey: S3_KEYS.secret },
    defaultsMode: 'standard',
  })
  stack.defer(() => client.destroy())
  await until(
    'SeaweedFS has created the bucket',
    () => client.send(new CreateBucketCommand({ Bucket: bucket })),
    {
      everyMs: 1_000,
    },
  )
  const proxy = createServer((incoming, response) => {
    const { method, headers, url = '' } = incoming
    const path = url.replace(/^http:\/\/[^/]+/, '')
    const forwarded = request({ host: '127.0.0.1', port, method, headers, path }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
    )
    incoming.pipe(forwarded).on('error', () => response.destroy())
  })
  const proxyPort = await listenOnLoopback(proxy)
  stack.defer(() => proxy.close().closeAllConnections())
  const running = stack.move()
  return {
    env: { HTTP_PROXY: `http://127.0.0.1:${proxyPort}` },
    put: (Key, Body = new Uint8Array()) => client.send(new PutObjectCommand({ Bucket: bucket, Key, Body })),
    [Symbol.asyncDispose]: () => running.disposeAsync(),
  }
}
