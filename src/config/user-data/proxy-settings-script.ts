/**
 * The install script's reader of /etc/environment and /etc/default/muster. muster is not installed yet when it runs, so
 * it applies muster's patterns in Perl, which Debian always has.
 */
import {
  COMMENT,
  PLAIN_ASSIGNMENT,
  PROXY_MENTION,
  UNRELATED_ASSIGNMENT,
} from '../../host/base/environment/setting-lines.ts'

/** Takes the two files as arguments, and prints NAME=VALUE entries that end with NUL. It has no single quotes. */
export const PROXY_SETTINGS_SCRIPT: string = String.raw`
for $file (@ARGV) {
  open F, "<", $file or next;
  $_ = do { local $/; <F> };
  # Convert UTF-16 and byte-order marks.
  tr/\0\xfe\xff//d; s/\xef\xbb\xbf//g;
  %found = %unusable = ();
  $line = 0;
  for (split /\r\n?|\n/) {
    $line++;
    s/${COMMENT.source}//;
    next if /${UNRELATED_ASSIGNMENT.source}/i;
    ($name, $value) = /${PLAIN_ASSIGNMENT.source}/ ? ($1, $+) : ();
    if ($name =~ /^([a-z_]+|[A-Z_]+)$/) { $found{$name} = $value =~ s/^\s+|\s+$//gr; next }
    while (/${PROXY_MENTION.source}/gi) { delete $found{$1}; $unusable{uc $1} = "unusable setting in $file line $line" }
  }
  %found = (%unusable, %found);
  for $name (qw(http_proxy https_proxy all_proxy no_proxy)) {
    $value = $found{$name} || $found{uc $name};
    $value =~ s/[\s,]+/,/g if $name eq "no_proxy";
    print "$name=$value\0\U$name\E=$value\0" if grep exists $found{$_}, $name, uc $name;
  }
  print "$_=$found{$_}\0" for grep exists $found{$_}, qw(SSL_CERT_FILE SSL_CERT_DIR CURL_CA_BUNDLE NODE_EXTRA_CA_CERTS);
}
`
