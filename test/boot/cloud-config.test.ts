/**
 * One cloud-config on machines that really boot the system of `muster image build`. The tests go on from each other.
 * MUSTER_BOOT_ROOT names the root of a system that is built already.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { type CloudConfigSite, DOORS, makeSite } from '../../lab/boot/cloud-config-site.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'

const SLOW_MS = 3_600_000
vi.setConfig({ testTimeout: SLOW_MS, hookTimeout: SLOW_MS })

let directory: string
let site: CloudConfigSite
const named = (script: string, user?: string): Promise<string> => site.ssh(DOORS.named, script, user)
/** The characters that the monitor shows, row by row. */
const SCREEN = 'sudo cat /dev/vcs1 | fold -w "$(sudo stty -F /dev/tty1 size | cut -d " " -f 2)"'
const shows = (text: string): Promise<string> =>
  site.waitFor(DOORS.named, `all=$(${SCREEN}); echo "$all"; echo "$all" | grep -qF '${text}'`)

beforeAll(async () => {
  directory = mkdtempSync('/var/tmp/muster-cloud-config-')
  site = await makeSite(directory, (await buildMuster()).muster, process.env.MUSTER_BOOT_ROOT ?? null)
  await site.named.powerOn()
  await site.waitFor(DOORS.named, 'test -s /run/cloud-init/result.json')
})
afterAll(async () => {
  await site?.[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

it('a machine has the accounts, name, time, files and commands of the cloud-config', async () => {
  const facts = 'hostname; readlink /etc/localtime; stat -c %a /etc/greeting; cat /srv/commands /etc/greeting'
  expect(await named(`sudo sh -ec '${facts}'`)).toMatch(
    /^shop-[0-9a-f]{4}\n.*Europe\/Berlin\n640\nboot\nrun\ngrüezi$/,
  )
  expect(await named('grep -rh ^NTP /etc/systemd/timesyncd.conf.d', 'root')).toContain('192.0.2.123')
  expect(JSON.parse(await named('cat /run/cloud-init/result.json'))).toMatchObject({ v1: { errors: [] } })
})

it('it has its own static address, bond and VLAN, and nothing of another machine’s', async () => {
  const addresses = await named('ip -brief address')
  expect(addresses).toMatch(/^lan0 +UP +192\.0\.2\.3\/24/m)
  expect(addresses).toMatch(/^till1@bond1 +UP +198\.51\.100\.1\/24/m)
  expect(addresses).not.toMatch(/bond9|till9|\.9\/24/)
  await named('ping -c 1 -W 1 198.51.100.2 || true')
  expect(await site.captured('vlan 7 and arp')).toContain('tell 198.51.100.1')
})

it('a Wi-Fi card that appears after the boot joins its network', async () => {
  const access =
    'network={\\nssid=\\"Shop\\"\\nmode=2\\nfrequency=2412\\nproto=RSN\\npsk=\\"correct horse\\"\\n}'
  await named(`modprobe mac80211_hwsim radios=2 && printf "${access}\\n" >/run/ap.conf`, 'root')
  await named('udevadm settle; systemd-run wpa_supplicant -i wlan1 -c /run/ap.conf', 'root')
  await site.waitFor(DOORS.named, 'ip -brief address show wlan0 | grep "UP .*172.16.0.1/24"')
})

it('the token is in no other file, and in no log', async () => {
  const everywhere = '/etc /run /var/lib /var/log /tmp /oem /usr/local'
  const found = `grep -rlsF -D skip --exclude-dir=initramfs ${site.token} ${everywhere}`
  expect(await named(`${found}; journalctl | grep -cF ${site.token}; true`, 'root')).toBe(
    '/oem/90_custom.yaml\n0',
  )
})

it('without DHCP two machines find each other, and the screen says what they wait for', async () => {
  await site.stranger.powerOn()
  const screen = await shows('waiting for 1 more machine: 2 of 3 are here')
  expect(screen).toMatch(/^lan0 +52:54:00:00:00:03 +192\.0\.2\.3\/24/m)
  expect(screen).toMatch(/169\.254\.\S+ \(no answer from DHCP\)/)
  expect(await named('ss -Htn state established | grep :7946')).toMatch(/169\.254\.\S+ +169\.254\./)
})

it('no machine asks a metadata service', async () => {
  expect(await site.captured('udp port 67')).toContain('Request from')
  expect(await site.captured('host 169.254.169.254 or tcp dst port 80 or tcp dst port 443')).toBe('')
  expect(await site.captured('udp port 53 or udp port 5355')).not.toMatch(
    /metadata|instance-data|data-server/,
  )
})

it('a machine that no entry matches gets DHCP, and keeps its name and SSH keys', async () => {
  const peer = await named("ss -Htn state established | grep :7946 | grep -o '169.254[0-9.]*' | tail -n 1")
  const key = await site.waitFor(
    DOORS.named,
    `ssh-keyscan -qT 60 -t ed25519 ${peer} | grep -o 'ssh-ed25519 .*'`,
  )
  const status = await named('sudo muster status')
  await site.stranger.cutPower()
  await site.stranger.powerOn(site.lan.card(DOORS.stranger))
  const name = await site.waitFor(DOORS.stranger, 'hostname')
  expect(name).toMatch(/^shop-/)
  expect(status).toContain(name)
  expect(name).not.toBe(await named('hostname'))
  expect(await site.ssh(DOORS.stranger, 'cat /etc/ssh/ssh_host_ed25519_key.pub')).toContain(key)
  await site.stranger.cutPower()
})

it('the screen says why muster refuses its configuration, and people can log in there', async () => {
  await named(
    "sed -i 's/^  distribution:/  distrbution:/' /oem/90_custom.yaml; ! systemctl restart muster",
    'root',
  )
  expect(await shows('muster is not running: /oem/90_custom.yaml:4')).toContain(
    'did you mean muster.distribution?',
  )
  await site.named.type('anna\n')
  await shows('Password:')
  await site.named.type('sesame\n')
  await shows('anna@shop-')
})
