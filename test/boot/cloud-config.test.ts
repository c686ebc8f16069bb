/**
 * Tests a cloud-config on a QEMU machine that boots the image of `muster image build`. Each test depends on the
 * previous tests. Set MUSTER_BOOT_ROOT to a prebuilt root file system to skip the build.
 */
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { type CloudConfigSite, makeSite } from '../../lab/boot/cloud-config-site.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { useSharedDirectory } from '../directories.ts'

const SLOW_MS = 3_600_000
vi.setConfig({ testTimeout: SLOW_MS, hookTimeout: SLOW_MS })

const directory = useSharedDirectory('/var/tmp')
let site: CloudConfigSite
let name: string

/** Polls inside the guest, because each SSH login is slow. @returns the text on the screen */
const shows = (text: string): Promise<string> =>
  site.waitFor(`for _ in $(seq 30); do
    all=$(fold -w "$(stty -F /dev/tty1 size | cut -d ' ' -f 2)" /dev/vcs1)
    case $all in *'${text}'*) exec echo "$all" ;; esac; sleep 3; done; false`)

beforeAll(async () => {
  const root = process.env.MUSTER_BOOT_ROOT ?? null
  const sources = [process.execPath, join(import.meta.dirname, '../../src/main.ts')] as const
  site = await makeSite(directory, root === null ? (await buildMuster()).muster : sources, root)
})
afterAll(() => site?.[Symbol.asyncDispose]())

describe('a machine booted with a cloud-config', () => {
  beforeAll(async () => {
    await site.bootWith('named')
    name = await site.waitFor('until test -s /run/cloud-init/result.json; do sleep 5; done; hostname')
  })

  it('applies the configured accounts, host name, time settings, files and commands', async () => {
    expect(name).toMatch(/^shop-[0-9a-f]{4}$/)
    const facts = `readlink /etc/localtime; grep -rh ^NTP /etc/systemd/timesyncd.conf.d; stat -c '%U %a' /etc/greeting
      sudo cat /srv/commands /etc/greeting /run/cloud-init/result.json`
    expect(await site.ssh(facts, 'anna')).toMatch(
      /Europe\/Berlin\nNTP=192\.0\.2\.123 \nanna 640\nboot\nrun\ngrüezi.*"errors": \[\]/s,
    )
  })

  it('configures its own static address, bond and VLAN, but not those listed for another machine', async () => {
    const addresses = await site.ssh('ip -brief address')
    expect(addresses).toMatch(/^lan0 +UP +192\.0\.2\.3\/24/m)
    expect(addresses).toMatch(/^till1@bond1 +UP +198\.51\.100\.1\/24/m)
    expect(addresses).not.toMatch(/bond9|till9|\.9\/24/)
  })

  it('shows on its console its IP addresses and how many more machines are needed for bootstrap', async () => {
    const screen = await shows('waiting for 2 more machines: 1 of 3 are here')
    expect(screen).toMatch(/^lan0 +52:54:00:00:00:03 +192\.0\.2\.3\/24/m)
    expect(screen).toMatch(/169\.254\.\S+ \(no answer from DHCP\)/)
    expect(screen).toContain(`${name} login:`)
  })

  it('sends mDNS queries on its configured VLAN, and also on a network without DHCP by using a link-local address', async () => {
    await expect
      .poll(() => site.captured('src net 169.254.0.0/16 and udp port 5353'), {
        timeout: SLOW_MS,
        interval: 5_000,
      })
      .toContain('PTR')
    expect(await site.captured('vlan 7 and udp port 5353')).toContain('198.51.100.1.5353')
  })

  it('shows the error and a hint on its console if a misspelt configuration key keeps muster from starting', async () => {
    await site.ssh(
      "sed -i 's/^  distribution:/  distrbution:/' /oem/90_custom.yaml; ! systemctl restart muster",
    )
    const screen = await shows('muster.distrbution: unknown key')
    expect(screen).toMatch(/^muster is not running: \/oem\/90_custom.yaml:\d+: /m)
    expect(screen).toContain('hint: did you mean muster.distribution?')
  })

  it('allows a console login', async () => {
    await site.machine.type('anna\n')
    await shows('Password:')
    await site.machine.type('sesame\n')
    await shows(`anna@${name}`)
  })

  it('joins a Wi-Fi network with a hotplugged interface', async () => {
    const access = [
      'network={',
      'ssid="Shop"',
      'mode=2',
      'frequency=2412',
      'proto=RSN',
      'psk="correct horse"',
      '}',
    ]
    await site.ssh(`echo '${access.join('\n')}' >/run/ap.conf && modprobe mac80211_hwsim radios=2 && udevadm settle &&
      systemd-run wpa_supplicant -i wlan1 -c /run/ap.conf`)
    await site.waitFor('ip -brief address show wlan0 | grep "UP .*172.16.0.1/24"')
  })

  it('stores the network token in no file other than the cloud-config, and in no log', async () => {
    const everywhere = '/etc /run /var/lib/cloud /var/log /tmp /oem /usr/local/muster'
    const found = `grep -rlsF -D skip --exclude-dir=initramfs ${site.token} ${everywhere}`
    expect(await site.ssh(`${found}; journalctl | grep -cF ${site.token}; true`)).toBe(
      '/oem/90_custom.yaml\n0',
    )
  })
})

describe('a machine that reboots after its cloud-config was edited', () => {
  beforeAll(async () => {
    await site.ssh("sed -i '/name: bob/d; s/^hostname: shop/hostname: other/' /oem/90_custom.yaml && sync")
    await site.bootWith('unnamed')
  })

  it('keeps its host name, and accepts SSH logins through a network interface that the cloud-config does not configure', async () => {
    expect(await site.waitFor('hostname')).toBe(name)
  })

  it('rejects SSH logins of a user who was removed from the cloud-config, and keeps another user’s home directory', async () => {
    expect(await site.ssh('stat -c %U ~', 'anna')).toBe('anna')
    await expect(site.ssh('true', 'bob')).rejects.toThrow('Permission denied')
  })
})

it('a machine that boots muster’s OS image contacts no cloud metadata service', async () => {
  expect(await site.captured('udp port 67')).toContain('Request from')
  expect(await site.captured('host 169.254.169.254 or tcp dst port 80 or tcp dst port 443')).toBe('')
  expect(await site.captured('udp port 53 or udp port 5355')).not.toMatch(
    /metadata|instance-data|data-server/,
  )
})
