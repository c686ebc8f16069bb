/** A registry on 127.0.0.1:5000 that has busybox under every name and tag. It ends at a request for /stop. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { createServer } from 'node:http'
import { staticBusybox } from '../machines/busybox.ts'

const OCI = 'application/vnd.oci.image'
const blobs = new Map<string, Buffer>()

function stored(type: string, content: Buffer) {
  const digest = `sha256:${createHash('sha256').update(content).digest('hex')}`
  blobs.set(digest, content)
  return { mediaType: `${OCI}.${type}`, digest, size: content.length }
}
const json = (value: object): Buffer => Buffer.from(JSON.stringify(value))

const layer = stored(
  'layer.v1.tar',
  execFileSync('tar', ['-cP', '--transform=s,.*,usr/bin/busybox,', staticBusybox()], { maxBuffer: 2 ** 26 }),
)
const architecture = process.arch === 'x64' ? 'amd64' : process.arch
const config = stored(
  'config.v1+json',
  json({ architecture, os: 'linux', rootfs: { type: 'layers', diff_ids: [layer.digest] } }),
)
const manifest = stored('manifest.v1+json', json({ schemaVersion: 2, config, layers: [layer] }))

createServer(({ url = '' }, response) => {
  if (url === '/stop') process.exit(0)
  const digest = /sha256:\w+/.exec(url)?.[0] ?? manifest.digest
  const content = blobs.get(digest)
  const headers = {
    'content-type': manifest.mediaType,
    'content-length': content?.length ?? 0,
    'docker-content-digest': digest,
  }
  response.writeHead(content === undefined ? 404 : 200, headers).end(content)
}).listen(5_000, '127.0.0.1')
