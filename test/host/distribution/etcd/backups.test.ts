/** Tests failed backups and restores of a standalone etcd, with a shell script as etcdutl. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { digest } from '../../../../src/core/base/ids.ts'
import { isLogBlank } from '../../../../src/host/distribution/etcd/blank-log.ts'
import { renewClusterId } from '../../../../src/host/distribution/etcd/cluster-id.ts'
import { EtcdBackend } from '../../../../src/host/distribution/etcd/etcd.ts'
import { issueCredentials } from '../../../../src/host/distribution/etcd/pki.ts'
import { encodeFrame, METADATA_RECORD } from '../../../../src/host/distribution/etcd/wal.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { BACKUP, openBackup, problem, putScript, reconcilerFor } from '../faults.ts'
import { k3sOrder, member } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const directory = join(root, 'state')
const data = join(directory, 'data')
const log = join(data, 'etcd/member/wal/0000000000000000-0000000000000000.wal')
const secret = new Uint8Array(32)
const order = { ...k3sOrder({ epoch: 2, self: member('ada', '127.0.0.1') }), kind: 'etcd', secret } as const
const restore = { ...order, action: 'reset', backup: BACKUP } as const
let backend: EtcdBackend

beforeEach(async () => {
  const port = await freePort()
  const paths = { directory, runDirectory: join(root, 'run'), etcdBinary: join(root, 'etcd') }
  backend = new EtcdBackend(
    { ...paths, release: null, clientPort: port, peerPort: port, log: () => undefined },
    reconcilerFor(order),
  )
  openBackup(root)
  putFile(log, 'old')
  await writeMarker(backend.data.markerPath, { genesis: order.genesis, epoch: 1 })
})

it('a restore that etcdutl cannot finish leaves only the old data', async () => {
  putScript(
    join(root, 'etcdutl'),
    `[ "$3" = --help ] && exit; : >${data}.part/half; echo hash mismatch >&2; exit 1`,
  )
  await expect(backend.reset(restore)).rejects.toMatchObject(
    problem('datastore.restore-failed', 'hash mismatch'),
  )
  expect([readdirSync(directory), readFileSync(log, 'utf8')]).toEqual([['data'], 'old'])
})

it('a restore does not touch the data of another cluster', async () => {
  await writeMarker(backend.data.markerPath, { genesis: digest('b2'.repeat(32)), epoch: 1 })
  await expect(backend.reset(restore)).rejects.toMatchObject(problem('datastore.foreign-data'))
  expect([readdirSync(directory), readFileSync(log, 'utf8')]).toEqual([['data'], 'old'])
})

it('a backup fails with an explanation before etcd has started, and while etcd is down', async () => {
  await expect(backend.save(order, root)).rejects.toMatchObject(problem('datastore.nothing-to-save'))
  await issueCredentials(join(root, 'run/etcd'), secret, order.self)
  await expect(backend.save(order, root)).rejects.toMatchObject(
    problem('datastore.not-saved', 'ECONNREFUSED'),
  )
})

describe.each([
  ['truncated', encodeFrame({ type: METADATA_RECORD, crc: 0, data: new Uint8Array(50) }).subarray(0, 30)],
  ['unknown field', Buffer.from([2, 0, 0, 0, 0, 0, 0, 0, 0x20, 1])],
])('a write-ahead log whose record is rejected as "%s"', (reason, bytes) => {
  it('is neither taken for an empty log nor rewritten', async () => {
    putFile(log, bytes)
    expect(isLogBlank(backend.data.etcd)).toBe(false)
    expect(await renewClusterId(backend.data.etcd, order)).toContain(reason)
    expect(readFileSync(log)).toEqual(bytes)
  })
})
