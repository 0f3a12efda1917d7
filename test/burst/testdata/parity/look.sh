# Prints what this process sees, one fact in each line: NAME=VALUE.
awk '/^(Umask|Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp|SigIgn):/ {
  name = $1; sub(":", "", name); $1 = ""; print "status " name "=" $0 }' /proc/$$/status
awk -F '  +' 'NR > 1 { print "soft limit " substr($1, 5) "=" $2; print "hard limit " substr($1, 5) "=" $3 }' \
  /proc/$$/limits
tr '\0' '\n' </proc/$$/environ | sed 's/^/env /'
echo "directory=$PWD $(stat -c '%a %u:%g' .)"
echo "streams=$(stat -L -c '%F %u' /proc/$$/fd/[012] | tr '\n' ,)"
echo "first process=$(cat /proc/1/comm)"
awk '{ flags = substr($6, 4); gsub(/,?(no|rel|nodir)atime/, "", flags)
  for (i = 7; $i != "-"; i++);
  print "mount " $5 "=" substr($6, 1, 2); print "flags " $5 "=" flags; print "type " $5 "=" $(i + 1) }' /proc/$$/mountinfo
stat -L -c 'mode %n=%a %u:%g %F' / /* /.[a-z]* /etc/* /v/* /v/*/* /var/run/secrets/*/* /var/run/secrets/*/*/* 2>/dev/null
stat -c 'mode %n=%a %u:%g %F' /dev/*
stat -f -c 'size %n=%b' /dev /dev/shm /v/memory* 2>/dev/null
for f in /etc/hosts /etc/hostname /etc/passwd /etc/group; do
  [ ! -e $f ] || echo "file $f=$(tr '\n' '|' <$f)"
done
# The search domains after those of the cluster depend on the machine.
awk '/^search/ && NF > 4 { NF = 4 } /^[a-z]/ { name = $1; $1 = ""; print "resolver " name "=" $0 }' /etc/resolv.conf
cd /proc/sys
# With hostNetwork, a device of the machine can disappear meanwhile. grep -r reports that in spite of -s.
grep -rsH '' kernel/hostname kernel/domainname kernel/shmmax net 2>&1 |
  sed '/^grep: net.*: No such file or directory$/d; /^grep: /b; /nf_conntrack_count/d; s/^/sysctl /; s/:/=/'
# The prefix of the pod's address depends on its network.
ip -o address | awk '{ if ($2 != "lo") sub("/.*", "", $4); print "address " $2 " " $3 "=" $4 "\t" }'
cd /sys/fs/cgroup
grep -sH '' memory.max cpu.max cpu.weight pids.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.shares \
  pids/pids.max | sed 's/^[a-z]*\///; s/^/cgroup /; s/:/=/'
echo "oom score=$(cat /proc/$$/oom_score_adj)"
echo end=
