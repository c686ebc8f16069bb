/** TEST_SEED=N selects other commands, and TEST_LONG=1 runs three times as many. TEST_TRACE=1 prints them. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Laptop, performAtOnce } from '../../lab/operator/pair/laptop.ts'
import { storedObjects, writeFiles } from '../../lab/operator/pair/objects.ts'
import { type Objects, violations } from '../../lab/operator/pair/oracle.ts'
import { type ClusterName, drawRounds, GUEST_KEYS } from '../../lab/operator/pair/rounds.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { TEST_LONG, TEST_SEED, TEST_TRACE } from '../options.ts'
import { startAll } from './cluster.ts'

const LENGTH = TEST_LONG ? 3 : 1

it('concurrent commands from two operators to two clusters neither lose an update nor change anything unrelated', {
  timeout: LENGTH * 900_000,
}, async () => {
  await using opened = new AsyncDisposableStack()
  const directory = opened.adopt(mkdtempSync(join(tmpdir(), 'muster-operators-')), (path) =>
    rmSync(path, { recursive: true }),
  )
  writeFiles(directory)
  const laptops = { anna: new Laptop('anna', directory), ben: new Laptop('ben', directory) }
  const { anna, ben } = laptops
  await Promise.all([anna.createKey(), ben.createKey()])

  async function form(name: ClusterName, hosts: number) {
    const more = { remote: {}, servers: 1, operators: [anna.publicKey, ben.publicKey, ...GUEST_KEYS] }
    const cluster = await createK3sCluster({ name: `operators-${name}`, hosts, more })
    opened.defer(() => cluster.lab.destroy())
    await startAll(cluster.lab.hosts)
    const leader = (await serversOf(cluster, cluster.lab.hosts))[0]?.host ?? cluster.host(1)
    await anna.addCluster(name, [leader], opened)
    // An agent's copy of the plan can lag behind the leader's.
    await ben.addCluster(name, [...cluster.lab.hosts.filter((host) => host !== leader), leader], opened)
    await Promise.all(
      ['wiki/live', '1/till'].map((file) =>
        anna.succeed(`--cluster ${name} app apply ${directory}/${file}.yaml`),
      ),
    )
    return () => storedObjects(name, leader)
  }
  const [readShop, readDepot] = await Promise.all([form('shop', 2), form('depot', 1)])
  const read = async (): Promise<Objects> =>
    Object.fromEntries([...(await readShop()), ...(await readDepot()), ...anna.contexts(), ...ben.contexts()])

  let transcript = `TEST_SEED=${TEST_SEED}\n`
  let before = await read()
  for (const [index, round] of drawRounds(TEST_SEED, LENGTH * 20).entries()) {
    const outcomes = await performAtOnce(laptops, round)
    const text = outcomes
      .map(
        ({ operator, cluster, line, mode, exitCode, output }) =>
          `${index}. ${operator} on ${cluster}: ${line} (${mode}): exit code ${exitCode}\n${output}`,
      )
      .join('')
    if (TEST_TRACE) process.stderr.write(text)
    transcript += text
    const after = await read()
    expect(violations(before, outcomes, after), transcript).toEqual([])
    before = after
  }
  // A run without conflicts or changed apps proves nothing.
  expect(transcript).toContain('Starting again')
  expect(transcript).toContain('is applied: 1 object')
})
