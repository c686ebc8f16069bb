/** Tests failed recoveries from quorum loss, with a shell script as etcd. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { digest } from '../../../../src/core/base/ids.ts'
import type { DistributionSpec } from '../../../../src/core/plan/specs.ts'
import { forceNewClusterFailed } from '../../../../src/host/distribution/datastore-problems.ts'
import {
  dataDirectory,
  etcdDirectory,
  markerPath,
  readData,
} from '../../../../src/host/distribution/etcd/data.ts'
import { EtcdBackend } from '../../../../src/host/distribution/etcd/etcd.ts'
import {
  type ForceNewClusterOptions,
  forceNewCluster,
} from '../../../../src/host/distribution/etcd/force-new-cluster.ts'
import { SEARCH_PATH } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { DATASTORE_RESET_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { linesOf, problem, putScript, reconcilerFor, untilExited } from '../faults.ts'
import { k3sOrder, member } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const order = k3sOrder({ action: 'reset', epoch: 2 })
const binary = join(root, 'etcd')
const wal = join(etcdDirectory(root), 'member/wal/0.wal')
const RUNS = 'echo $$ >"$0.pid"; exec sleep 600'

function recover(script: string, isAlone: () => Promise<boolean>): Promise<void> {
  const options: ForceNewClusterOptions = {
    data: { path: dataDirectory(root), modifiedPath: dataDirectory(root), markerPath: markerPath(root) },
    dataDirectory: etcdDirectory(root),
    binary: putScript(binary, script),
    args: [],
    environment: { PATH: SEARCH_PATH },
    log: join(root, 'etcd.log'),
    isAlone,
    toError: ({ text }) => forceNewClusterFailed(text),
  }
  return forceNewCluster(order, readData(root), options, reconcilerFor(order))
}

beforeEach(async () => {
  putFile(wal, 'old')
  await writeMarker(markerPath(root), { genesis: order.genesis, epoch: 1 })
})

it('a recovery in which etcd exits reports etcd’s error, keeps a copy, and is not recorded as complete', async () => {
  const recovered = recover(`echo half >${wal}; echo 'panic: broken' >&2`, async () => false)
  await expect(recovered).rejects.toMatchObject(problem('datastore.keeps-failing', 'panic: broken'))
  expect(readData(root).marker?.epoch).toBe(1)
  expect(readFileSync(join(root, 'data.aside-1-before-2/etcd/member/wal/0.wal'), 'utf8')).toBe('old')
})

it('a recovery stops an etcd that has not become a single member by the deadline', async () => {
  const deadline = new AbortController()
  using timeout = vi.spyOn(AbortSignal, 'timeout').mockReturnValue(deadline.signal)
  const isAlone = async (): Promise<boolean> => {
    if (linesOf(`${binary}.pid`)[0]) deadline.abort()
    return false
  }
  await expect(recover(RUNS, isAlone)).rejects.toMatchObject(problem('datastore.keeps-failing'))
  await untilExited(Number(linesOf(`${binary}.pid`)[0]))
  expect(timeout).toHaveBeenCalledWith(DATASTORE_RESET_TIMEOUT_MS)
  expect(readData(root).marker?.epoch).toBe(1)
})

it('a recovery first stops the etcd that an interrupted recovery has left running', async () => {
  const left = spawn('/bin/sh', ['-c', 'echo; read line', `--data-dir=${etcdDirectory(root)}`], {
    argv0: 'etcd',
  })
  onTestFinished(() => void left.kill('SIGKILL'))
  const exited = once(left, 'exit')
  // /proc may not show the command line yet when `spawn` returns.
  await once(left.stdout, 'data')
  await recover(RUNS, async () => true)
  expect([await exited, readData(root).marker?.epoch]).toEqual([[null, 'SIGTERM'], 2])
})

it('a recovery does not start etcd on another cluster’s data', async () => {
  await writeMarker(markerPath(root), { genesis: digest('b2'.repeat(32)), epoch: 1 })
  await expect(recover(RUNS, async () => true)).rejects.toMatchObject(problem('datastore.foreign-data'))
  expect(existsSync(`${binary}.pid`)).toBe(false)
})

it.each([
  [
    'its last message',
    'panic: broken',
    problem('datastore.keeps-failing', '(--force-new-cluster); its last message: panic: broken'),
  ],
  ['a known cause', 'panic: write wal: no space left on device', problem('datastore.no-space')],
])('a failed recovery of standalone etcd reports %s', async (_, output, expected) => {
  putScript(
    binary,
    `[ "$1" = --version ] && echo 'etcd Version: 3.5.0' && exit; echo '${output}' >&2; exit 1`,
  )
  const self = member('ada', '127.0.0.1')
  const spec: Extract<DistributionSpec, { kind: 'etcd' }> = {
    ...order,
    kind: 'etcd',
    action: 'reset',
    self,
    members: [self],
    secret: new Uint8Array(32),
  }
  const options = {
    directory: root,
    runDirectory: join(root, 'run'),
    etcdBinary: binary,
    release: null,
    clientPort: await freePort(),
    peerPort: await freePort(),
    log: () => undefined,
  }
  const backend = new EtcdBackend(options, reconcilerFor(spec))
  onTestFinished(() => backend.close())

  await expect(backend.reset(spec)).rejects.toMatchObject(expected)
  expect(readData(root).marker?.epoch).toBe(1)
})
