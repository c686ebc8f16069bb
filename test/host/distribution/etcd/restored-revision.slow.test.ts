/** Restores a snapshot with the etcd programs on the PATH. Debian 12's etcd is too old to raise the revision. */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { until } from '../../../../lab/machines/until.ts'
import { restoreSnapshot } from '../../../../src/host/distribution/etcd/etcdutl.ts'
import { notApplicable } from '../../../left-out.ts'

it('each restore of an etcd snapshot raises the etcd revision, so that a watch resumed from before the restore fails with a compaction error', async (context) => {
  const help = await execa('etcdutl', ['snapshot', 'restore', '--help'], { reject: false })
  if (!String(help.stdout).includes('--bump-revision'))
    notApplicable(context, 'an etcdutl with --bump-revision')
  await using directory = await mkdtempDisposable(join(tmpdir(), 'muster-revision-'))
  const run = execa({ cwd: directory.path })
  // etcd creates these Unix sockets in its working directory.
  const [url, peerUrl] = ['unix://localhost:1', 'unix://localhost:2']
  const etcdctl = (...args: string[]) => run('etcdctl', [`--endpoints=${url}`, ...args], { timeout: 60_000 })
  const write = async (): Promise<number> =>
    JSON.parse((await etcdctl('put', 'a', 'b', '-w', 'json')).stdout).header.revision
  async function withEtcd<T>(name: string, use: () => Promise<T>): Promise<T> {
    const urls = [
      `--listen-client-urls=${url}`,
      `--advertise-client-urls=${url}`,
      `--listen-peer-urls=${peerUrl}`,
    ]
    const etcd = run('etcd', [`--data-dir=${name}`, ...urls], { reject: false })
    try {
      await until('etcd answers', () => etcdctl('get', 'a'))
      return await use()
    } finally {
      etcd.kill()
      await etcd
    }
  }

  const snapshot = join(directory.path, 'snapshot')
  let seen = await withEtcd('original', async () => {
    await write()
    await etcdctl('snapshot', 'save', snapshot)
    return await write()
  })
  for (const name of ['first', 'second']) {
    await restoreSnapshot('etcd', snapshot, {
      name,
      peerUrl,
      token: name,
      dataDirectory: join(directory.path, name),
    })
    seen = await withEtcd(name, async () => {
      expect((await etcdctl('get', 'a')).stdout).toBe('a\nb')
      const revision = await write()
      expect(revision).toBeGreaterThan(seen)
      await expect(etcdctl('watch', 'a', `--rev=${seen + 1}`)).rejects.toThrow('has been compacted')
      return revision
    })
  }
})
