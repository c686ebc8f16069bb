/** These tests need no root. CI runs the demo on lab machines separately. */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import * as z from 'zod'
import { parseOptions } from '../../lab/demo/options.ts'
import { processesMatching } from '../../lab/machines/registry.ts'
import { until } from '../../lab/machines/until.ts'
import { UsageError } from '../../sim/campaign/flags.ts'
import { directoryOf, start } from './demo.ts'

const Report = z.strictObject({
  nodes: z.number(),
  status: z.looseObject({ apiVersion: z.literal('muster/v1'), nodes: z.array(z.unknown()) }),
  timings: z.strictObject({
    firstContactMs: z.number(),
    formedMs: z.number(),
    /** With --loopback, the demo creates no mesh. */
    meshMs: z.null(),
    distributionMs: z.number(),
  }),
  checks: z.array(z.strictObject({ name: z.string(), ok: z.boolean(), seen: z.string().optional() })),
  notChecked: z.array(z.string()),
})

describe('`npm run demo` with --loopback', () => {
  it('forms a three-node cluster, prints a JSON report, and leaves no files or processes behind', async () => {
    const demo = start('--loopback', '--json')
    const directory = await until('the demo’s lab exists', () => directoryOf(demo.process.pid))
    const code = await demo.ended
    expect(code, demo.output()).toBe(0)
    const report = Report.parse(JSON.parse(await demo.stdout))
    expect(report.nodes).toBe(3)
    expect(report.status.nodes.length).toBe(3)
    expect(report.checks.filter((check) => !check.ok)).toEqual([])
    expect(report.checks.map((check) => check.name)).toContain('a key written on one node is read on another')
    expect(report.notChecked.join()).toContain('WireGuard')
    expect(existsSync(directory)).toBe(false)
    expect(processesMatching(directory)).toEqual([])
  })

  it('removes its files and stops its processes on SIGINT', async () => {
    const demo = start('--loopback', '--json')
    const directory = await until('the demo’s lab exists', () => directoryOf(demo.process.pid))
    await until('a datastore', () =>
      processesMatching('--data-dir=').some((pid) => processesMatching(directory).includes(pid)),
    )
    // Simulate a child process of a daemon. Its arguments contain the lab's directory, but not a host's directory.
    spawn('tail', ['-f', `${directory}/muster.yaml`], { stdio: 'ignore' })
    demo.process.kill('SIGINT')
    expect(await demo.ended, demo.output()).toBe(130)
    expect(await demo.stdout).toBe('')
    expect(existsSync(directory)).toBe(false)
    expect(processesMatching(directory)).toEqual([])
  })
})

describe('`npm run demo`', () => {
  it.each([
    ['zero nodes', '--nodes 0'],
    ['more than 30 nodes', '--nodes 31'],
    ['a node count that is not written in digits', '--nodes three'],
    ['an option that lacks its value', '--nodes'],
    ['an unknown option', '--colour'],
    ['a positional argument', '5'],
    ['--chaos with fewer than three nodes', '--chaos --nodes 2'],
    ['a distribution that the demo does not support', '--distribution k0s'],
    ['--k3s-bin without `--distribution k3s`', `--k3s-bin ${process.execPath}`],
    ['a k3s binary that does not exist', '--distribution k3s --k3s-bin /nowhere/k3s'],
    ['k3s combined with --loopback', '--distribution k3s --loopback'],
  ])('rejects %s, as in `%s`', (_, args) => {
    expect(() => parseOptions(args.split(' '))).toThrow(UsageError)
  })

  it.each([
    ['--rollout with fewer than three nodes', ['--rollout', '--nodes', '2']],
    ['--rollout combined with --rollout-bad', ['--rollout', '--rollout-bad']],
    ['--rollout-bad combined with --loopback', ['--rollout-bad', '--loopback']],
    ['--rollout combined with `--distribution k3s`', ['--rollout', '--distribution', 'k3s']],
  ])('rejects %s', (_, args) => {
    expect(() => parseOptions(args)).toThrow(UsageError)
  })

  it('selects a working OS upgrade with --rollout, and a failing OS upgrade with --rollout-bad', () => {
    expect(parseOptions([]).rollout).toBeNull()
    expect(parseOptions(['--rollout']).rollout).toBe('good')
    expect(parseOptions(['--rollout-bad', '--nodes', '5']).rollout).toBe('bad')
  })

  it('selects etcd by default, a fake k3s with `--distribution k3s`, and a real k3s if --k3s-bin is added', () => {
    expect(parseOptions([]).k3s).toBeNull()
    expect(parseOptions(['--distribution', 'k3s']).k3s).toEqual({ binary: null, hasKubelets: false })
    const binary = process.execPath
    expect(parseOptions(['--distribution', 'k3s', '--k3s-bin', binary]).k3s).toEqual({
      binary,
      hasKubelets: false,
    })
  })

  it('prints its usage and exits with code 2 if an option has an invalid value', async () => {
    const demo = start('--nodes', '0', '--json')
    expect(await demo.ended).toBe(2)
    expect(await demo.stdout).toBe('')
    expect(demo.output()).toContain('usage: npm run demo')
  })
})
