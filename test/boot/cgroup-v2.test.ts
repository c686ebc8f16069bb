/** Repeats the demo and the smoke test on Debian's kernel with systemd. See lab/boot/cgroup-v2/guest.sh. */
import { mkdtempSync, rmSync } from 'node:fs'
import { beforeAll, expect, it } from 'vitest'
import { GUEST_MS, runCgroupV2Guest } from '../../lab/boot/cgroup-v2/machine.ts'

const BUILD_MS = 900_000

let output = ''

function printed(label: string): string {
  const text = new RegExp(`${label}: (.*)`).exec(output)?.[1]
  if (text === undefined) throw new Error(`the guest did not print "${label}":\n${output}`)
  return text
}

beforeAll(async () => {
  const directory = mkdtempSync('/var/tmp/muster-cgroup-v2-')
  output = await runCgroupV2Guest(directory).finally(() => rmSync(directory, { recursive: true }))
}, BUILD_MS + GUEST_MS)

it('the demo forms a cluster with a mesh on cgroup v2, and leaves out no check', () => {
  expect(printed('cgroup file system')).toBe('cgroup2fs')
  expect(printed('demo exit code'), output).toBe('0')
  expect(JSON.parse(printed('demo report')), output).toMatchObject({
    nodes: 3,
    timings: { meshMs: expect.any(Number) },
    notChecked: [],
  })
})

it('the demo loads the kernel’s WireGuard module on demand, and does not need nftables', () => {
  expect(printed('modules at boot').split(' ')).not.toContain('wireguard')
  expect(printed('modules after the demo').split(' ')).toContain('wireguard')
  expect(printed('modules after the demo').split(' ')).not.toContain('nf_tables')
})

it('the preflight checks tell a module that is not loaded yet from one that the kernel lacks', () => {
  expect(JSON.parse(printed('module checks'))).toEqual({
    lacksWireguard: false,
    lacksZfs: true,
    problems: [],
  })
})

it('the smoke test passes on cgroup v2 without skipping a test', () => {
  expect(printed('smoke test exit code'), output).toBe('0')
  expect(JSON.parse(printed('smoke test report')), output).toMatchObject({
    success: true,
    numPendingTests: 0,
  })
})

it('a volume’s fence stops its pods on cgroup v2', () => {
  const { success, numPassedTests } = JSON.parse(printed('fence test report'))
  expect(success, output).toBe(true)
  expect(numPassedTests).toBeGreaterThan(0)
})

it('the lab leaves no cgroups behind on cgroup v2', () => {
  expect(printed('cgroups left')).toBe('0')
})
