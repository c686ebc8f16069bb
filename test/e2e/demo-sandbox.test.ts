import { mkdtempDisposableSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { putFile } from '../directories.ts'
import { DEMO } from './demo.ts'

const NAMESPACES = ['--mount', '--net', '--pid', '--fork', '--mount-proc', '--kill-child']
const QUERY = /^(systemctl (show|is-[a-z-]+)|timedatectl show|busctl get-property)\b/

/** Runs a command on a computer that appears to have systemd, and returns what it changed or asked to change. */
async function inSandbox(...command: string[]) {
  using directory = mkdtempDisposableSync('/var/tmp/muster-sandbox-')
  const requests = putFile(join(directory.path, 'requests'), '')
  const sandbox = ['sh', join(import.meta.dirname, 'demo-sandbox.sh'), directory.path]
  const { all, exitCode } = await execa('unshare', [...NAMESPACES, ...sandbox, ...command], {
    all: true,
    reject: false,
  })
  const calls = readFileSync(requests, 'utf8').split('\n').filter(Boolean)
  const files = ['etc', 'units'].flatMap((name) => readdirSync(join(directory.path, name)))
  return { output: all, exitCode, changes: [...calls.filter((call) => !QUERY.test(call)), ...files] }
}

it('the demo’s sandbox records service changes and new unit files', async () => {
  const { changes } = await inSandbox(
    'sh',
    '-c',
    'systemctl stop example; touch /run/systemd/system/example.service',
  )
  expect(changes).toEqual(['systemctl stop example', 'example.service'])
})

it('without namespaces, the plain demo upgrades in the simulator, and neither reboots nor changes a systemd host', async () => {
  const { output, exitCode, changes } = await inSandbox(process.execPath, DEMO)
  expect(changes).toEqual([])
  expect(exitCode, output).toBe(0)
  expect(output).toMatch(/on loopback.*agree on a new leader.*in the simulator.*keeps v2.*What to try next/s)
})

it('without namespaces, the demo refuses --rollout, which would reboot the host', async () => {
  const { output, exitCode, changes } = await inSandbox(process.execPath, DEMO, '--rollout')
  expect(changes).toEqual([])
  expect(exitCode).toBe(1)
  expect(output).toContain('would reboot this computer')
})
