/** Tests etcd's command-line programs when they are missing, broken or hang. */
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { restoreSnapshot, snapshotStatus } from '../../../../src/host/distribution/etcd/etcdutl.ts'
import { etcdVersion } from '../../../../src/host/distribution/etcd/process.ts'
import { ETCD_SNAPSHOT_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { afterTimeout, HANGS, linesOf, problem, putScript, stubPath } from '../faults.ts'

const root = useEmptyDirectory()
const etcd = join(root, 'release/etcd')
const etcdutl = join(root, 'release/etcdutl')

describe('the tool for etcd snapshots', () => {
  const TOOLS = ['release/etcdutl', 'release/etcdctl', 'path/etcdutl', 'path/etcdctl']

  it.each(TOOLS)('is %s if no better one exists', async (tool) => {
    stubPath(join(root, 'path'))
    for (const [index, path] of TOOLS.entries()) {
      if (index >= TOOLS.indexOf(tool))
        putScript(join(root, path), `echo '{"revision": ${index}, "totalKey": 1}'`)
    }
    expect((await snapshotStatus(etcd, 'snapshot')).revision).toBe(TOOLS.indexOf(tool))
  })

  it('is reported as missing if there is none', async () => {
    stubPath(join(root, 'path'))
    await expect(snapshotStatus(etcd, 'snapshot')).rejects.toMatchObject(problem('datastore.no-tool'))
  })

  it('fails the restore with its own message', async () => {
    putScript(etcdutl, 'echo hash mismatch >&2; exit 1')
    await expect(snapshotStatus(etcd, 'snapshot')).rejects.toMatchObject(
      problem('datastore.restore-failed', 'hash mismatch'),
    )
  })

  it('is stopped if it hangs', async () => {
    putScript(etcdutl, HANGS)
    const status = afterTimeout(etcdutl, ETCD_SNAPSHOT_TIMEOUT_MS, () => snapshotStatus(etcd, 'snapshot'))
    await expect(status).rejects.toMatchObject(problem('datastore.restore-failed', 'timed out'))
  })

  it.each([
    ['raises the revision if it can', '--bump-revision', '--mark-compacted'],
    ['restores without raising the revision if it is too old', '', '--initial-cluster-token=token'],
  ])('%s', async (_, help, lastFlag) => {
    putScript(
      etcdutl,
      `case $* in *--help) echo "${help}" ;; *status*) echo '{"revision": 1, "totalKey": 1}' ;; *) printf '%s\\n' "$@" >"$0.args" ;; esac`,
    )
    await restoreSnapshot(etcd, 'snapshot', {
      name: 'a',
      peerUrl: 'url',
      token: 'token',
      dataDirectory: root,
    })
    expect(linesOf(`${etcdutl}.args`).at(-1)).toBe(lastFlag)
  })
})

describe('the check of etcd’s version', () => {
  it('reports a slow machine if etcd does not answer within a minute', async () => {
    putScript(etcd, HANGS)
    await expect(afterTimeout(etcd, 60_000, () => etcdVersion(etcd))).rejects.toMatchObject(
      problem('datastore.etcd-slow'),
    )
  })

  it.each([
    ['is not executable', '#!/bin/sh\n', 0o644],
    ['not a program', 'exit 1', 0o755],
    ['built for another architecture', `\x7fELF\x02\x01${'\0'.repeat(12)}\x16\0${'\0'.repeat(40)}`, 0o755],
  ])('says "%s" about a file that cannot start', async (text, content, mode) => {
    putFile(etcd, content, mode)
    await expect(etcdVersion(etcd)).rejects.toMatchObject(problem('datastore.no-etcd', text))
  })
})
