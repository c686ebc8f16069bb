/** Tests the mesh under the AppArmor profile for `wg` in Ubuntu 25.04 and later. See lab/boot/apparmor/init.sh. */
import { mkdtempSync, rmSync } from 'node:fs'
import { beforeAll, expect, it } from 'vitest'
import { runAppArmorGuest } from '../../lab/boot/apparmor/machine.ts'

let output = ''
const linesOf = (label: string): string[] => output.match(new RegExp(`(?<=${label}: ).*`, 'g')) ?? []

beforeAll(async () => {
  const directory = mkdtempSync('/var/tmp/muster-apparmor-')
  output = await runAppArmorGuest(directory).finally(() => rmSync(directory, { recursive: true }))
})

it.each(['host', 'container'])(
  'muster’s error message names AppArmor as the cause if AppArmor prevents `wg` from reading a key file in a %s installation',
  (node) => {
    expect(linesOf('profile'), output).toContain('wg (enforce)')
    expect(linesOf(`${node}: key file`).join(), output).toMatch(
      /denied by AppArmor.*fopen: Permission denied/,
    )
  },
)

it('if AppArmor blocks wireguard-go, the status names AppArmor and suggests kernel WireGuard', () => {
  expect(linesOf('host').join('\n'), output).toMatch(
    /mesh.not-permitted.*denied by AppArmor.*`modprobe wireguard`.*`ip link delete muster0`/,
  )
})

it('the mesh connects a host and a container under AppArmor if it uses kernel WireGuard', () => {
  expect(linesOf('ping').join(), output).toContain('1 packets received')
})

it('while the mesh runs, AppArmor logs denials only for the key file given to `wg` and for the socket of wireguard-go', () => {
  const denied = linesOf('denial').map((line) => / name="(.*?)"/.exec(line)?.[1] ?? line)
  expect(new Set(denied)).toEqual(new Set(['/init', '/run/wireguard/muster0.sock']))
})
