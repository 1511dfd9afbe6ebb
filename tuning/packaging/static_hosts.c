/* Linked into the static binary: host names come from /etc/hosts and DNS, whatever /etc/nsswitch.conf says.
 *
 * Both are built into glibc from 2.34 on. For any other source, such as systemd's `resolve` or `myhostname`, a static
 * program would load the host's libraries and a second glibc of another version, and may crash. */

#include <features.h>
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the static binary needs glibc 2.34 or later where it is built"
#endif

__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
