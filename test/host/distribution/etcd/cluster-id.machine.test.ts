/** Restores a real etcd in the way that k3s and k0s do: without an initial cluster token. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, describe, expect, it } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { renewClusterId } from '../../../../src/host/distribution/etcd/cluster-id.ts'
import { useSharedDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { GENESIS } from './etcd-lab.ts'

const root = useSharedDirectory()
const snapshot = join(root, 'snapshot')
const running = new Set<() => Promise<unknown>>()
afterAll(() => Promise.all([...running].map((end) => end())))

async function member(name: string) {
  const [client, peer] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`]
  const data = join(root, name)
  const own = [`--name=${name}`, `--data-dir=${data}`, `--initial-advertise-peer-urls=${peer}`]
  const ctl = async (...words: string[]) =>
    (await execa('etcdctl', [`--endpoints=${client}`, ...words], { env: { ETCDCTL_API: '3' } })).stdout
  const self = {
    data,
    entry: `${name}=${peer}`,
    peer,
    ctl,
    output: '',
    end: async (): Promise<unknown> => null,
    version: () => eventually(() => ctl('get', 'version', '--print-value-only', '--consistency=s')),
    async restore() {
      rmSync(data, { recursive: true, force: true })
      await ctl('snapshot', 'restore', snapshot, ...own, `--initial-cluster=${self.entry}`)
    },
    async start(...flags: string[]) {
      const urls = [`--listen-peer-urls=${peer}`, `--listen-client-urls=${client}`]
      const more = [`--advertise-client-urls=${client}`, '--strict-reconfig-check=false', ...flags]
      const etcd = execa('etcd', [...own, ...urls, ...more], { reject: false, buffer: false })
      etcd.stderr.on('data', (chunk) => {
        self.output += chunk
      })
      self.end = () => {
        etcd.kill('SIGKILL')
        return etcd
      }
      running.add(self.end)
      await self.version()
    },
  }
  return self
}

describe('an etcd member that is restored from a snapshot', () => {
  it('is not overwritten by its still-running former peers if muster gives the member a new etcd cluster ID', async () => {
    const [a, b, c] = [await member('a'), await member('b'), await member('c')]
    await a.start(`--initial-cluster=${a.entry}`)
    await a.ctl('put', 'version', 'backup')
    await a.ctl('snapshot', 'save', snapshot)
    await a.end()

    await a.restore()
    await a.start()
    const entries = [a.entry]
    for (const [name, joiner] of Object.entries({ b, c })) {
      await a.ctl('member', 'add', name, `--peer-urls=${joiner.peer}`)
      entries.push(joiner.entry)
      await joiner.start(`--initial-cluster=${entries}`, '--initial-cluster-state=existing')
    }
    await a.end()
    await eventually(() => b.ctl('put', 'version', 'abandoned'))

    await a.restore()
    expect(await renewClusterId(a.data, { genesis: GENESIS, epoch: 3 })).toBeNull()
    await a.start()
    await eventually(() => expect(a.output).toContain('cluster ID mismatch'))
    expect(await a.version()).toBe('backup')
    await a.ctl('put', 'version', 'goes on')
    await a.end()
    await a.start()
    expect(await a.version()).toBe('goes on')
    await a.end()

    await a.restore()
    a.output = ''
    void a.start().catch(() => undefined)
    // The restored member rejoins its old cluster, or crashes because its log differs from that leader's log.
    await eventually(() => expect(a.output).toMatch(/became follower at term ([3-9]|\d\d)|out of range/))
  })

  it('keeps its old etcd cluster ID if the member’s write-ahead log has a bad checksum', async () => {
    const d = await member('d')
    await d.restore()
    const wal = join(d.data, 'member/wal')
    const file = join(wal, readdirSync(wal).find((name) => name.endsWith('.wal')) ?? '')
    const other = readFileSync(file).subarray(0, 4_096)
    other.writeUInt8(other.readUInt8(40) ^ 1, 40)
    writeFileSync(file, other)

    expect(await renewClusterId(d.data, { genesis: GENESIS, epoch: 3 })).toContain('checksum')
    expect(readFileSync(file)).toEqual(other)
  })
})
