/**
 * Keeps pods from reading the user data, with its network token, from the cloud's metadata service.
 *
 * The block consists of routing rules, which need no firewall package, and which ufw, firewalld and `nft flush ruleset`
 * leave alone. The rules apply only to forwarded packets, so cloud-init and the provider's agents keep their access.
 */

/** The addresses at which cloud providers serve the user data. Link-local IPv6 is missing, as it is never forwarded. */
const METADATA_ADDRESSES = [
  // Nearly all providers.
  '169.254.169.254',
  // Alibaba Cloud, Scaleway and Tencent Cloud.
  ...['100.100.100.200', '169.254.42.42', '169.254.0.23'],
  // Amazon EC2, Google Cloud, Oracle Cloud, Akamai and Scaleway.
  ...['fd00:ec2::254', 'fd20:ce::254', 'fd00:c1::a9fe:a9fe', 'fd00:a9fe:a9fe::1', 'fd00:42::42'],
]

/**
 * The blocked TCP ports, which cover HTTP and HTTPS. The same addresses serve DNS and NTP, and send the health checks of
 * load balancers from higher ports. Pods must still reach those services, and answer those checks.
 */
const BLOCKED_PORTS = '80-8080'

/**
 * The install script's functions for the block. `$copy` is the script's permanent path.
 *
 * Priority 50 lets the machine's own packets skip the block. systemd-networkd deletes the rules of other programs, unless
 * they have `protocol kernel`. muster.service requires the unit, so no pod is started if the rules cannot be added.
 */
export const METADATA_BLOCK_SCRIPT = `
metadata='${METADATA_ADDRESSES.join(' ')}'
metadata_rules() {
  local address code=0
  rule() { ip $1 rule $action pref "\${@:2}" protocol kernel || code=1; }
  for family in -4 $([ ! -e /proc/net/if_inet6 ] || echo -6); do
    rule $family 52 nop
    rule $family 50 iif lo goto 52
    for address in $metadata; do
      [[ $family = -4 && $address = *:* || $family = -6 && $address != *:* ]] ||
        rule $family 51 to $address ipproto 6 dport ${BLOCKED_PORTS} prohibit
    done
  done
  return $code
}
schedule_metadata_block() {
  local unit=muster-block-metadata
  [ $allow_metadata = false ] || { systemctl disable --quiet --now $unit 2>/dev/null; return; }
  printf '%s\\n' '[Unit]' 'Description=Keep pods from reading the cloud user data' \\
    'Before=muster.service k3s.service k3s-agent.service k0scontroller.service k0sworker.service' \\
    '[Service]' Type=oneshot RemainAfterExit=yes "ExecStart=$copy rules add" "ExecStopPost=-$copy rules delete" \\
    '[Install]' WantedBy=multi-user.target RequiredBy=muster.service >/etc/systemd/system/$unit.service
  systemctl enable --quiet --now --no-block $unit
}
[ "$1" != rules ] || { action=$2 metadata_rules; exit; }
`
